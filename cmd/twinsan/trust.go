package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
)

// joinToken returns the token for a join. It is given as it is, in a file, or on standard input.
func (a setupCommands) joinToken(token, file string) (string, error) {
	switch {
	case token != "" && file != "":
		return "", usage("--token and --token-file exclude each other")
	case token == "-":
		file = "-"
	case file == "":
		return token, nil
	}
	text, err := a.readSecret("--token-file", file, "join token")
	return strings.TrimSpace(text), err
}

type tokenView struct {
	ID      string     `json:"id"`
	Role    string     `json:"role"`
	Expires *time.Time `json:"expires"`
	UsedBy  string     `json:"used_by,omitempty"`
}

type tokensPage struct {
	version1
	Tokens []tokenView `json:"tokens"`
}

func (t *tokensPage) text(p *printer) {
	rows := [][]string{}
	for _, x := range t.Tokens {
		rows = append(rows, []string{x.ID, x.Role, since(x.Expires), orNone(x.UsedBy)})
	}
	p.table("TOKEN ROLE EXPIRES USED-BY", rows)
}

func (a clusterCommands) listTokens() *cobra.Command {
	return &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List the tokens that have not expired", Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				r, err := client.Cluster.ListTokens(ctx, &v1.ListTokensRequest{})
				if err != nil {
					return err
				}
				a.next("twinsan cluster token remove TOKEN")
				return a.print(&tokensPage{v1Header, views(r.Tokens, func(t *v1.Token) tokenView {
					return tokenView{t.Id, api.Word(t.Role, "ROLE_"), moment(api.Time(t.Expires)), t.UsedBy}
				})})
			})
		},
	}
}

// withdrawnPage shows a token, or an administrator's certificates, that are not accepted any more.
type withdrawnPage struct {
	version1
	Token         string   `json:"token,omitempty"`
	Administrator string   `json:"administrator,omitempty"`
	Removed       bool     `json:"removed"`
	Issued        []string `json:"issued,omitempty"`
	// Users and Tokens are accounts that the administrator has made.
	Users  []string `json:"users,omitempty"`
	Tokens []string `json:"access_tokens,omitempty"`
}

func (w *withdrawnPage) text(p *printer) {
	switch {
	case w.Token != "":
		p.line("token %s is withdrawn", w.Token)
	default:
		p.line("the certificates of administrator %s are withdrawn", w.Administrator)
	}
	if len(w.Issued) > 0 {
		p.line("%s had asked for the certificates of %s, which stay", w.Administrator, list(w.Issued))
	}
	if len(w.Users) > 0 {
		p.line("%s had added the users %s, who stay (twinsan user remove)", w.Administrator, list(w.Users))
	}
	if len(w.Tokens) > 0 {
		p.line("%s had made the access tokens %s, which stay (twinsan token remove)", w.Administrator, list(w.Tokens))
	}
}

func (a clusterCommands) removeToken() *cobra.Command {
	return &cobra.Command{
		Use: "remove TOKEN", Aliases: []string{"rm"}, Short: "Withdraw a token, by its name in the list",
		Args: arguments("TOKEN"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				if _, err := client.Cluster.RemoveToken(ctx, &v1.RemoveTokenRequest{Id: args[0]}); err != nil {
					return err
				}
				a.next("twinsan cluster token list")
				return a.print(&withdrawnPage{version1: v1Header, Token: args[0], Removed: true})
			})
		},
	}
}

type adminView struct {
	Name     string     `json:"name"`
	Issued   *time.Time `json:"issued"`
	Expires  *time.Time `json:"expires"`
	IssuedBy string     `json:"issued_by,omitempty"`
}

type adminsPage struct {
	version1
	Administrators []adminView `json:"administrators"`
	UnlistedUntil  *time.Time  `json:"unlisted_until,omitempty"`
}

func (t *adminsPage) text(p *printer) {
	rows := [][]string{}
	for _, x := range t.Administrators {
		rows = append(rows, []string{x.Name, since(x.Issued), since(x.Expires), orNone(x.IssuedBy)})
	}
	p.table("NAME ISSUED EXPIRES ISSUED-BY", rows)
	if t.UnlistedUntil != nil {
		p.line("Certificates from before feature level 8 are not listed and work until %s: remove them by name.",
			since(t.UnlistedUntil))
	}
}

func (a clusterCommands) listAdmins() *cobra.Command {
	return &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List the admitted certificates of administrators",
		Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				r, err := client.Cluster.ListAdministrators(ctx, &v1.ListAdministratorsRequest{})
				if err != nil {
					return err
				}
				a.next("twinsan cluster admin remove NAME, or twinsan cluster admin-cert")
				return a.print(&adminsPage{v1Header, views(r.Administrators, func(x *v1.Administrator) adminView {
					return adminView{x.Name, moment(api.Time(x.Issued)), moment(api.Time(x.Expires)), x.IssuedBy}
				}), moment(api.Time(r.UnlistedUntil))})
			})
		},
	}
}

func (a clusterCommands) removeAdmin() *cobra.Command {
	return &cobra.Command{
		Use: "remove NAME", Aliases: []string{"rm"}, Short: "Withdraw all certificates of an administrator",
		Args: arguments("NAME"),
		Long: `Withdraw all certificates of an administrator: every node refuses them from then on, also
in open connections. Certificates that the administrator had made for others stay valid;
the command lists them.`,
		RunE: func(c *cobra.Command, args []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				r, err := client.Cluster.RemoveAdministrator(ctx, &v1.RemoveAdministratorRequest{Name: args[0]})
				if err != nil {
					return err
				}
				a.next("twinsan cluster admin list")
				return a.print(&withdrawnPage{version1: v1Header, Administrator: args[0], Removed: true,
					Issued: r.Issued, Users: r.Users, Tokens: r.AccessTokens})
			})
		},
	}
}
