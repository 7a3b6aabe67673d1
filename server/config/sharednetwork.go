package config

import (
	"fmt"
	"net"
)

// SharedNetwork returns a warning if hosts can reach the data path between the nodes, because a portal lies in its
// network; "" if no portal does.
func (c *Config) SharedNetwork() string {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return ""
	}
	return sharedNetwork(c.Sync.Address, c.ISCSI.Portals, addresses)
}

func sharedNetwork(sync string, portals []string, addresses []net.Addr) string {
	ip := func(address string) net.IP {
		host, _, _ := net.SplitHostPort(address)
		return net.ParseIP(host)
	}
	data := ip(sync)
	if data == nil || data.IsLoopback() {
		return ""
	}
	for _, a := range addresses {
		network, ok := a.(*net.IPNet)
		if !ok || !network.IP.Equal(data) {
			continue
		}
		for _, p := range portals {
			if at := ip(p); at != nil && (at.IsUnspecified() || network.Contains(at)) {
				return fmt.Sprintf("hosts and the data path between the nodes share a network (portal %s, sync %s): "+
					"any machine in it can disturb both\n  better: a network of its own for --sync", p, sync)
			}
		}
	}
	return ""
}
