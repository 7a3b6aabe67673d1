package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/server/config"
)

// place is an address where the node listens.
type place struct{ use, address string }

// places returns the addresses of the node's file. It leaves out addresses that are not known yet.
func places(c *config.Config) []place {
	all := []place{{"sync", c.Sync.Address}}
	if c.Management.Address != c.Sync.Address {
		all = append(all, place{"management", c.Management.Address})
	}
	all = append(all, place{"API", c.API.Address}, place{"metrics", c.Metrics.Address})
	for _, p := range c.ISCSI.Portals {
		all = append(all, place{"iSCSI", p})
	}
	var known []place
	for _, p := range all {
		if p.address != "" {
			known = append(known, p)
		}
	}
	return known
}

func (m *Machine) addresses(ctx context.Context) []Finding {
	if m.Config.Sync.Address == "" {
		return nil
	}
	if err := m.Config.CheckLocal(ctx); err != nil {
		return []Finding{found(Wrong, "", "ip address", "%v", err)}
	}
	if shared := m.Config.SharedNetwork(); shared != "" {
		text, _, _ := strings.Cut(shared, "\n")
		return []Finding{found(Advice, "", "a network of its own for --sync", "%s", text)}
	}
	return []Finding{found(OK, "", "", "this machine has all of them")}
}

func (m *Machine) ports(context.Context) []Finding {
	if m.Running {
		return []Finding{found(OK, "", "", "the node listens")}
	}
	list := places(m.Config)
	if len(list) == 0 {
		for _, port := range []int{config.PortalPort, config.SyncPort, config.APIPort} {
			list = append(list, place{"", net.JoinHostPort("", strconv.Itoa(port))})
		}
	}
	var free []string
	var wrong []Finding
	for _, p := range list {
		l, err := net.Listen("tcp", p.address)
		switch {
		case err == nil:
			l.Close()
			free = append(free, strings.TrimPrefix(p.address, ":"))
		case errors.Is(err, syscall.EADDRNOTAVAIL):
			// addresses says so
		case errors.Is(err, syscall.EADDRINUSE):
			wrong = append(wrong, found(Wrong, p.address, "ss -ltnp shows the program: end it, or choose another port",
				"another program listens there"))
		default:
			wrong = append(wrong, found(Wrong, p.address, "choose another port", "%v", err))
		}
	}
	if len(wrong) > 0 || len(free) == 0 {
		return wrong
	}
	return []Finding{found(OK, "", "", "free: %s", strings.Join(free, ", "))}
}

// slowLink is the speed, in Mbit/s, below which the link between the nodes is likely to hold up writes.
const slowLink = 10_000

// link judges the network card of the sync address.
func (m *Machine) link(context.Context) []Finding {
	card, err := cardOf(m.Config.Sync.Address)
	switch {
	case m.Config.Sync.Address == "" || m.Witness:
		return nil
	case err != nil:
		return []Finding{found(Unknown, m.Config.Sync.Address, "", "%v", err)}
	case card.Flags&net.FlagLoopback != 0:
		return []Finding{found(OK, card.Name, "", "all nodes are on this machine")}
	}
	speed, err := m.read(filepath.Join("sys/class/net", card.Name, "speed"))
	n, _ := strconv.Atoi(speed)
	switch {
	case err != nil || n <= 0:
		return []Finding{found(Unknown, card.Name, "", "MTU %d; the card does not tell its speed", card.MTU)}
	case n < slowLink:
		return []Finding{found(Advice, card.Name, "a direct link of 10 Gbit/s or more for --sync",
			"%d Mbit/s, MTU %d: writes are as fast as this link", n, card.MTU)}
	}
	return []Finding{found(OK, card.Name, "", "%d Mbit/s, MTU %d", n, card.MTU)}
}

// cardOf returns the network card that has an address, host:port.
func cardOf(address string) (*net.Interface, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	all, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	ip := net.ParseIP(host)
	if ip == nil {
		return nil, fmt.Errorf("%s is a name: the card is known by an IP address only", host)
	}
	for _, card := range all {
		addresses, _ := card.Addrs()
		for _, a := range addresses {
			// Linux answers at all of 127.0.0.0/8.
			if n, ok := a.(*net.IPNet); ok && (n.IP.Equal(ip) || ip.IsLoopback() && n.IP.IsLoopback()) {
				return &card, nil
			}
		}
	}
	return nil, fmt.Errorf("no network card has %s", host)
}

const (
	connectMax = 2 * time.Second
	echoMax    = 500 * time.Millisecond
)

// reach connects to the other nodes, and sends them packets of full size.
func (m *Machine) reach(ctx context.Context) []Finding {
	var list []Finding
	tried := map[string]bool{}
	for _, other := range m.Others {
		host, port, err := net.SplitHostPort(other)
		ports := []string{port}
		if err != nil {
			host = strings.Trim(other, "[]")
			ports = []string{strconv.Itoa(config.SyncPort), strconv.Itoa(config.APIPort)}
		}
		answered := false
		for _, port := range ports {
			f := connects(ctx, net.JoinHostPort(host, port), m.Running)
			answered = answered || f.Verdict == OK
			list = append(list, f)
		}
		if ip := net.ParseIP(host); answered && !tried[host] && (ip == nil || !ip.IsLoopback()) {
			tried[host] = true
			list = append(list, fullPackets(host, traceroutePort))
		}
	}
	return list
}

// connects tells a closed port, which shows that packets pass, from a silent one. serving: a node runs there.
func connects(ctx context.Context, address string, serving bool) Finding {
	d := net.Dialer{Timeout: connectMax}
	c, err := d.DialContext(ctx, "tcp", address)
	var timeout net.Error
	switch {
	case err == nil:
		c.Close()
		return found(OK, address, "", "it answers")
	case errors.Is(err, syscall.ECONNREFUSED) && serving:
		return found(Wrong, address, "twinsan status; if the node is up there, a firewall rejects this port",
			"the connection is refused")
	case errors.Is(err, syscall.ECONNREFUSED):
		return found(OK, address, "", "the machine answers, and no node runs there yet")
	case errors.As(err, &timeout) && timeout.Timeout():
		return found(Wrong, address, "look at cable, addresses and firewall: nodes need TCP ports 7400 and 7443",
			"no answer within %s", connectMax)
	}
	return found(Wrong, address, "look at cable and addresses: ip route get "+hostOf(address), "%v", err)
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

// traceroutePort is the first UDP port of traceroute. Nobody listens there, and firewalls know it.
const traceroutePort = 33434

// fullPackets sends UDP packets that may not be divided to a closed port. The machine there answers to each one that
// arrives. Large ones are lost where a switch or the other card takes less than this card.
func fullPackets(host string, port int) Finding {
	c, err := net.Dial("udp", net.JoinHostPort(host, strconv.Itoa(port)))
	if err != nil {
		return found(Unknown, host, "", "MTU: %v", err)
	}
	defer c.Close()
	own, err := netip.ParseAddrPort(c.LocalAddr().String())
	if err != nil {
		return found(Unknown, host, "", "MTU: %v", err)
	}
	card, err := cardOf(net.JoinHostPort(own.Addr().Unmap().WithZone("").String(), "0"))
	if err != nil {
		return found(Unknown, host, "", "MTU: %v", err)
	}
	headers, level, option, whole := 28, unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE
	if own.Addr().Unmap().Is6() {
		headers, level, option, whole = 48, unix.IPPROTO_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_PROBE
	}
	raw, err := c.(*net.UDPConn).SyscallConn()
	if err == nil {
		control := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), level, option, whole) })
		err = errors.Join(err, control)
	}
	if err != nil {
		return found(Unknown, host, "", "MTU: %v", err)
	}
	const udpMax = 65507
	switch size := min(card.MTU-headers, udpMax); {
	case !echoed(c, 1):
		return found(Unknown, host, "",
			"MTU: the machine does not answer to UDP packets, so their size cannot be tried")
	case !echoed(c, size):
		return found(Wrong, host,
			"the same MTU on both cards and every switch between: ip link set "+card.Name+" mtu 1500",
			"packets of %d bytes, the MTU of %s here, do not arrive", card.MTU, card.Name)
	}
	return found(OK, host, "", "packets of %d bytes arrive, the MTU of %s", card.MTU, card.Name)
}

// echoed sends a packet of size bytes, and again after a silence, and returns whether the other machine has refused
// one.
func echoed(c net.Conn, size int) bool {
	answer := make([]byte, 1)
	for range 3 {
		if _, err := c.Write(make([]byte, size)); errors.Is(err, syscall.ECONNREFUSED) {
			return true // of the packet before
		}
		if c.SetReadDeadline(time.Now().Add(echoMax)) != nil {
			return false
		}
		if _, err := c.Read(answer); err == nil || errors.Is(err, syscall.ECONNREFUSED) {
			return true
		}
	}
	return false
}
