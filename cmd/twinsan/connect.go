package main

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/quote"
)

type connectPage struct {
	version1
	Volume     string   `json:"volume"`
	LUN        uint32   `json:"lun"`
	NAA        string   `json:"naa"`
	Host       string   `json:"host"`
	Target     string   `json:"target"`
	Portals    []string `json:"portals"`
	OS         string   `json:"os"`
	Commands   []string `json:"commands"`
	CHAPUser   string   `json:"chap_user,omitempty"`
	MutualUser string   `json:"mutual_user,omitempty"`
	// The users of discovery, which may differ from those of the host.
	DiscoveryUser   string `json:"discovery_user,omitempty"`
	DiscoveryMutual string `json:"discovery_mutual_user,omitempty"`

	ownDiscovery bool // the cluster has users for discovery
	initiators   []string
	serial       string
}

func (c *connectPage) text(p *printer) {
	p.line("# volume %s for host %s (%s): target %s, LUN %d", c.Volume, c.Host, c.OS, c.Target, c.LUN)
	if c.CHAPUser != "" {
		p.line("# put the secret that \"twinsan host add\" or \"host set\" showed in the place of SECRET")
	}
	if c.ownDiscovery && c.OS != "qemu" {
		p.line("# put the secret that \"twinsan cluster set discovery-auth\" showed in the place of DISCOVERY-SECRET")
	}
	for _, line := range c.Commands {
		p.line("%s", line)
	}
}

var hostSystems = []string{"windows", "esxi", "linux", "proxmox", "qemu"}

func connectCommand(a *app) *cobra.Command {
	var system string
	c := &cobra.Command{
		Use: "connect VOLUME HOST", Short: "Print the commands that connect a host to a volume",
		Long: "Print the commands that connect a host to a volume, for the host's system: " +
			strings.Join(hostSystems, ", ") + ".",
		Args: arguments("VOLUME", "HOST"),
		RunE: func(c *cobra.Command, args []string) error {
			if system != "" && !slices.Contains(hostSystems, system) {
				return usage("--os %s: want one of %s", system, strings.Join(hostSystems, ", "))
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				v, err := client.Volumes.GetVolume(ctx, &v1.GetVolumeRequest{Name: args[0]})
				if err != nil {
					return err
				}
				hosts, err := client.Hosts.ListHosts(ctx, &v1.ListHostsRequest{})
				if err != nil {
					return err
				}
				at := slices.IndexFunc(hosts.Hosts, func(h *v1.Host) bool { return h.Name == args[1] })
				if at < 0 {
					return fmt.Errorf("host %q is not known\n  add it: twinsan host add %s INITIATOR", args[1], args[1])
				}
				host := hosts.Hosts[at]
				if !v.AnyHost && !slices.Contains(v.Hosts, host.Name) {
					return refuse("host %s does not see volume %s\n  let it: twinsan volume hosts %s %s", host.Name,
						v.Name, v.Name, strings.Join(append(words(v.Hosts), host.Name), " "))
				}
				info, err := client.Cluster.GetCluster(ctx, &v1.GetClusterRequest{})
				if err != nil {
					return err
				}
				page := &connectPage{
					version1: v1Header, Volume: v.Name, LUN: v.Lun, NAA: v.Naa, Host: host.Name, Target: info.Target,
					Portals: views(info.Portals, func(p *v1.Portal) string { return p.Address }),
					OS:      system, CHAPUser: host.ChapUser, MutualUser: host.MutualUser,
					initiators: host.Initiators, serial: v.Serial,
				}
				page.discover(info)
				if page.OS == "" {
					page.OS = guessSystem(host.Initiators)
				}
				page.Commands = connectCommands(page)
				if err := a.print(page); err != nil {
					return err
				}
				a.next("type these on %s, then: twinsan session list", host.Name)
				return nil
			})
		},
	}
	c.Flags().StringVar(&system, "os", "", "system of the host (default: guessed from its initiator name)")
	return c
}

// discover fills in the users of discovery by the policy of the cluster.
func (c *connectPage) discover(info *v1.ClusterInfo) {
	switch info.Discovery {
	case v1.DiscoveryMode_DISCOVERY_MODE_NONE:
	case v1.DiscoveryMode_DISCOVERY_MODE_CHAP:
		c.DiscoveryUser, c.DiscoveryMutual, c.ownDiscovery = info.DiscoveryUser, info.DiscoveryMutualUser, true
	default:
		c.DiscoveryUser, c.DiscoveryMutual = c.CHAPUser, c.MutualUser
	}
}

// discoverySecrets returns the words that stand for the secrets of discovery.
func (c *connectPage) discoverySecrets() (secret, mutual string) {
	if c.ownDiscovery {
		return "DISCOVERY-SECRET", "TARGETS-DISCOVERY-SECRET"
	}
	return "SECRET", "TARGETS-SECRET"
}

func guessSystem(initiators []string) string {
	for _, name := range initiators {
		switch {
		case strings.Contains(name, "com.microsoft:"):
			return "windows"
		case strings.Contains(name, "com.vmware:"):
			return "esxi"
		}
	}
	return "linux"
}

// connectCommands returns the command lines for one system. They log in to every portal of every node, because
// multipathing needs all paths.
func connectCommands(c *connectPage) []string {
	switch c.OS {
	case "windows":
		return windowsCommands(c)
	case "esxi":
		return esxiCommands(c)
	case "qemu":
		return qemuLines(c)
	}
	return linuxCommands(c) // proxmox, too
}

const windowsLastLUN = 254

func windowsCommands(c *connectPage) (out []string) {
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	split := func(portal string) (string, string) {
		host, port, err := net.SplitHostPort(portal)
		if err != nil {
			return portal, "3260"
		}
		return host, port
	}
	discoverySecret, discoveryMutual := c.discoverySecrets()
	add("Install-WindowsFeature Multipath-IO   # once; restart when it says so")
	add("Enable-MSDSMAutomaticClaim -BusType iSCSI")
	add("Set-Service MSiSCSI -StartupType Automatic; Start-Service MSiSCSI")
	// Windows has one secret for all targets that prove themselves.
	if c.MutualUser != "" {
		add("Set-IscsiChapSecret -ChapSecret TARGETS-SECRET")
	} else if c.DiscoveryMutual != "" {
		add("Set-IscsiChapSecret -ChapSecret %s", discoveryMutual)
	}
	for _, portal := range c.Portals {
		host, port := split(portal)
		auth := ""
		if c.DiscoveryUser != "" {
			kind := "ONEWAYCHAP"
			if c.DiscoveryMutual != "" {
				kind = "MUTUALCHAP"
			}
			auth = fmt.Sprintf(" -AuthenticationType %s -ChapUsername %s -ChapSecret %s", kind,
				quote.PowerShell(c.DiscoveryUser), discoverySecret)
		}
		add("New-IscsiTargetPortal -TargetPortalAddress %s -TargetPortalPortNumber %s%s", host, port, auth)
	}
	chap := ""
	if c.MutualUser != "" {
		chap = " -AuthenticationType MUTUALCHAP"
	} else if c.CHAPUser != "" {
		chap = " -AuthenticationType ONEWAYCHAP"
	}
	if c.CHAPUser != "" {
		chap += fmt.Sprintf(" -ChapUsername %s -ChapSecret SECRET", quote.PowerShell(c.CHAPUser))
	}
	for _, portal := range c.Portals {
		host, port := split(portal)
		add("Connect-IscsiTarget -NodeAddress %s -TargetPortalAddress %s -TargetPortalPortNumber %s "+
			"-IsMultipathEnabled $true -IsPersistent $true%s", c.Target, host, port, chap)
	}
	add("Get-Disk | Where-Object BusType -eq iSCSI")
	if c.LUN > windowsLastLUN {
		add("# Windows does not see LUNs above %d; delete another volume, then create or clone this one anew",
			windowsLastLUN)
	}
	return out
}

func esxiCommands(c *connectPage) (out []string) {
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	discoverySecret, discoveryMutual := c.discoverySecrets()
	add("esxcli iscsi software set --enabled=true")
	add("esxcli storage nmp satp rule add -s VMW_SATP_ALUA -V TWINSAN -M 'VIRTUAL DISK' -P VMW_PSP_RR -O iops=1 " +
		"-c tpgs_on   # once")
	add("A=$(esxcli iscsi adapter list | awk '/iscsi_vmk/ {print $1}')")
	if c.CHAPUser != "" {
		add("esxcli iscsi adapter auth chap set -A $A --direction=uni --authname=%s --secret=SECRET "+
			"--level=required",
			quote.Shell(c.CHAPUser))
	}
	if c.MutualUser != "" {
		add("esxcli iscsi adapter auth chap set -A $A --direction=mutual --authname=%s --secret=TARGETS-SECRET "+
			"--level=required", quote.Shell(c.MutualUser))
	}
	for _, portal := range c.Portals {
		add("esxcli iscsi adapter discovery sendtarget add -A $A -a %s", portal)
		if c.ownDiscovery {
			add("esxcli iscsi adapter discovery sendtarget auth chap set -A $A -a %s --direction=uni "+
				"--authname=%s "+
				"--secret=%s --level=required", portal, quote.Shell(c.DiscoveryUser), discoverySecret)
		}
		if c.ownDiscovery && c.DiscoveryMutual != "" {
			add("esxcli iscsi adapter discovery sendtarget auth chap set -A $A -a %s --direction=mutual "+
				"--authname=%s "+
				"--secret=%s --level=required", portal, quote.Shell(c.DiscoveryMutual), discoveryMutual)
		}
	}
	add("esxcli storage core adapter rescan --all")
	return out
}

// urlLUN returns the number by which libiscsi reaches a unit. It sends that as the first two bytes of the address,
// which from 256 on is one of flat space addressing (SAM-5).
func urlLUN(lun uint32) uint32 {
	if lun < 256 {
		return lun
	}
	return 0x4000 | lun
}

// qemuLines returns the URLs of the volume for QEMU and libiscsi, one for each path. A URL does not name the initiator,
// so the options that name it follow as comments.
func qemuLines(c *connectPage) []string {
	user, auth, object := "", "", ""
	if c.CHAPUser != "" {
		auth, object = ",user="+c.CHAPUser+",password-secret=chap", "--object secret,id=chap,data=SECRET "
		// libiscsi does not decode escapes.
		if !strings.ContainsAny(c.CHAPUser, "%@/? ") && quote.Printable(c.CHAPUser) == c.CHAPUser {
			user = c.CHAPUser + "%SECRET@"
		}
	}
	var out []string
	lun := urlLUN(c.LUN)
	for _, portal := range c.Portals {
		out = append(out, fmt.Sprintf("iscsi://%s%s/%s/%d", user, portal, c.Target, lun))
	}
	if len(c.initiators) == 0 || len(c.Portals) == 0 {
		return out
	}
	initiator := c.initiators[0]
	image := fmt.Sprintf("driver=iscsi,transport=tcp,portal=%s,target=%s,lun=%d,initiator-name=%s%s", c.Portals[0],
		c.Target, lun, initiator, auth)
	return append(out,
		"# a virtual machine: qemu-system-x86_64 -iscsi "+quote.Shell("initiator-name="+initiator)+" -drive "+
			"format=raw,file=URL",
		"# an image: qemu-img info "+object+"--image-opts "+quote.Shell(image),
		"# libiscsi's tools: iscsi-ls -s -i "+quote.Shell(initiator)+" URL",
	)
}
