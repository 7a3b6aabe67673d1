package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/durable"
	"github.com/twinsan/twinsan/server/config"
)

// clusterCommands makes the commands of "twinsan cluster".
type clusterCommands struct{ *app }

func clusterCommand(a *app) *cobra.Command {
	verbs := clusterCommands{a}
	show := &cobra.Command{
		Use: "show", Short: "Show the identity of the cluster and its portals", Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				i, err := client.Cluster.GetCluster(ctx, &v1.GetClusterRequest{})
				if err != nil {
					return err
				}
				a.next("twinsan status")
				return a.print(newClusterPage(i))
			})
		},
	}
	var witness bool
	var ttl time.Duration
	create := &cobra.Command{
		Use: "create", Short: "Make a token with which one node may join", Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			role := v1.Role_ROLE_DATA
			if witness {
				role = v1.Role_ROLE_WITNESS
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				t, err := client.Cluster.CreateToken(ctx, &v1.CreateTokenRequest{Role: role, Ttl: durationpb.New(ttl)})
				if err != nil {
					return err
				}
				a.next("the line above, on the machine that joins")
				return a.print(&tokenPage{v1Header, t.Token, api.Word(t.Role, "ROLE_"), moment(api.Time(t.Expires)),
					words(t.Addresses), t.Id})
			})
		},
	}
	create.Flags().BoolVar(&witness, "witness", false, "for a witness")
	spanVar(create, &ttl, "ttl", 15*time.Minute, "how long the token is valid")
	return noun("cluster", "The cluster as a whole", nil, show, verbs.set(),
		noun("token", "Join tokens", nil, create, verbs.listTokens(), verbs.removeToken()),
		noun("admin", "Administrators over the network", nil, verbs.listAdmins(), verbs.removeAdmin()),
		verbs.adminCertificate(), verbs.rotateKeys(), verbs.recover())
}

func (a clusterCommands) adminCertificate() *cobra.Command {
	var dir, name string
	c := &cobra.Command{
		Use: "admin-cert", Short: "Make a certificate for administration over the network",
		Long: `Make a certificate with which --api HOST:PORT works from another machine.
Copy the directory there, to ~/.config/twinsan or where --certs says.`,
		Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			if dir == "" {
				return usage("--out DIR is missing")
			}
			if !config.ValidName(name) {
				return usage("--name %q: want lower case letters, digits and hyphens", name)
			}
			dir, err := filepath.Abs(dir)
			if err != nil {
				return err
			}
			key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
			if err != nil {
				return err
			}
			csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
			if err != nil {
				return err
			}
			keyDER, err := x509.MarshalPKCS8PrivateKey(key)
			if err != nil {
				return err
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				r, err := client.Cluster.IssueCertificate(ctx, &v1.IssueCertificateRequest{Csr: csr, Name: name})
				if err != nil {
					return err
				}
				if err := os.MkdirAll(dir, 0o700); err != nil {
					return err
				}
				for _, f := range []struct {
					name string
					data []byte
				}{
					{api.AdminKey, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})},
					{api.AdminCertificate, r.CertificatePem},
					{api.AdminCA, r.CaPem},
				} {
					if err := durable.WriteFile(filepath.Join(dir, f.name), f.data, 0o600); err != nil {
						return err
					}
				}
				address, err := a.apiAddress()
				if err != nil || strings.HasPrefix(address, "unix:") || filepath.IsAbs(address) {
					address = "HOST:" + fmt.Sprint(config.APIPort)
				}
				a.next("twinsan --certs %s --api %s status", dir, address)
				return a.print(&certificatePage{v1Header, name, dir, moment(api.Time(r.Expires))})
			})
		},
	}
	c.Flags().StringVar(&dir, "out", "", "directory to write "+api.AdminCertificate+", "+api.AdminKey+" and "+
		api.AdminCA+" to")
	c.Flags().StringVar(&name, "name", "admin", "name of the administrator, for the logs")
	return c
}
