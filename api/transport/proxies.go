package transport

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Proxies lists the networks of the proxies whose X-Forwarded-For is believed.
type Proxies []netip.Prefix

// ParseProxies parses IP addresses and networks in CIDR notation.
func ParseProxies(list []string) (proxies Proxies, _ error) {
	for _, text := range list {
		text = strings.TrimSpace(text)
		network, _ := netip.ParsePrefix(text)
		if ip, err := netip.ParseAddr(text); err == nil {
			ip = ip.Unmap()
			network = netip.PrefixFrom(ip, ip.BitLen())
		}
		switch {
		case !network.IsValid() || network.Addr().Is4In6():
			return nil, fmt.Errorf("%q must be an IP address or a network such as 10.0.0.0/24, without a port", text)
		case network.Bits() == 0:
			return nil, fmt.Errorf("%s would let every client choose its address; list only the proxies", text)
		}
		proxies = append(proxies, network)
	}
	return proxies, nil
}

func (p Proxies) contains(ip netip.Addr) bool {
	return slices.ContainsFunc(p, func(network netip.Prefix) bool { return network.Contains(ip) })
}

// Client returns the address of the first hop, counted from the node, that is not a trusted proxy.
// peer is the other end of the connection. Each proxy appends its own peer to X-Forwarded-For, so
// the entries further left come from the client and can be forged. A malformed entry ends the
// search at the proxy that added it.
func (p Proxies) Client(peer string, forwardedFor []string) string {
	client := peer
	ip := parseHop(peer)
	hops := strings.Join(forwardedFor, ",")
	for p.contains(ip) {
		comma := strings.LastIndexByte(hops, ',')
		ip = parseHop(strings.TrimSpace(hops[comma+1:]))
		hops = hops[:max(comma, 0)]
		if ip.IsValid() {
			client = ip.String()
		}
	}
	return client
}

// parseHop parses an IP address, with or without a port. It returns the zero value for other text.
// The zone is dropped, because it can be any text.
func parseHop(text string) netip.Addr {
	ip, err := netip.ParseAddr(text)
	if err != nil {
		withPort, _ := netip.ParseAddrPort(text)
		ip = withPort.Addr()
	}
	return ip.WithZone("").Unmap()
}

// WithoutPort removes the port, if any, from a result of Proxies.Client.
func WithoutPort(address string) string {
	if ip := parseHop(address); ip.IsValid() {
		return ip.String()
	}
	return address
}
