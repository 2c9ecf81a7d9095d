package provision

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"holdfast/cluster/meta"
)

// A node's listeners use consecutive ports. These are their offsets from Node.Port.
const (
	publicPort = iota
	adminPort
	peerPort
	waitingRoomPort
	portsPerNode
)

const (
	defaultPort  = 8080
	maxPort      = 1<<16 - portsPerNode
	maxHostBytes = meta.MaxAddressBytes - len(":65535")
)

var (
	// An ID is also the name of a folder, and some file systems ignore case.
	validID = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,31}$`).MatchString
	// The last label starts with a letter, so that a mistyped IP address is not a host name.
	validHostName = regexp.MustCompile(`^([a-z0-9][a-z0-9_-]{0,62}\.)*[a-z][a-z0-9_-]{0,62}$`).MatchString
)

// Node is one node of the inventory.
type Node struct {
	ID   string `json:"id"`
	Host string `json:"host"`
	Port int    `json:"port"` // of the public listener
	Site string `json:"site"`
	Zone string `json:"zone,omitempty"`
	// Founder marks the nodes that create the cluster together.
	Founder bool `json:"founder,omitempty"`
}

// ParseNode parses [ID=]HOST[:PORT][,zone=NAME][,site=NAME].
func ParseNode(text string) (Node, error) {
	var n Node
	parts := strings.Split(text, ",")
	address := parts[0]
	if id, rest, named := strings.Cut(address, "="); named {
		if err := checkID(id); err != nil {
			return n, err
		}
		n.ID = id
		address = rest
	}
	options := map[string]*string{"zone": &n.Zone, "site": &n.Site}
	if options[n.ID] != nil {
		return n, fmt.Errorf("the %s follows its node after a comma, without a space, as in 10.0.0.1,%s", n.ID, text)
	}
	for _, option := range parts[1:] {
		name, value, _ := strings.Cut(option, "=")
		field := options[name]
		if field == nil || *field != "" {
			return n, fmt.Errorf("unexpected %q; a node takes one zone=NAME and one site=NAME, and spaces separate nodes", option)
		}
		if reason := meta.CheckNodeID(value); reason != "" {
			return n, fmt.Errorf("the %s %s", name, reason)
		}
		*field = value
	}
	err := n.setAddress(address)
	return n, err
}

func checkID(id string) error {
	if !validID(id) || id == operatorFolder {
		return fmt.Errorf("an ID has 1 to 32 of a-z 0-9 _ -, starts with a letter or digit, and is not %q", operatorFolder)
	}
	return nil
}

func (n *Node) setAddress(address string) error {
	if strings.Contains(address, "/") {
		return errors.New("expected HOST or HOST:PORT, without a scheme or a path")
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host = strings.Trim(address, "[]")
		port = strconv.Itoa(defaultPort)
	}
	n.Port, err = strconv.Atoi(port)
	if err != nil || n.Port < 1 || n.Port > maxPort {
		return fmt.Errorf("the port must be 1 to %d, because a node also uses the next three", maxPort)
	}
	n.Host, err = ParseHost(host)
	return err
}

// ParseHost returns the canonical form of an IP address or a host name.
func ParseHost(text string) (string, error) {
	if ip, err := netip.ParseAddr(text); err == nil {
		ip = ip.Unmap()
		if ip.IsUnspecified() || ip.IsMulticast() || ip.Zone() != "" {
			return "", errors.New("other machines cannot connect to this address; use the machine's own address")
		}
		return ip.String(), nil
	}
	name := strings.ToLower(strings.TrimSuffix(text, "."))
	if len(name) > maxHostBytes || !validHostName(name) {
		return "", errors.New("expected an IP address or a host name")
	}
	return name, nil
}

// String returns the form that ParseNode accepts.
func (n Node) String() string {
	text := strings.TrimPrefix(n.ID+"="+n.Address(), "=")
	if n.Zone != "" {
		text += ",zone=" + n.Zone
	}
	if n.Site != "" {
		text += ",site=" + n.Site
	}
	return text
}

// Address returns the address of the public listener.
func (n Node) Address() string { return n.advertised(publicPort) }

func (n Node) advertised(offset int) string {
	return net.JoinHostPort(n.Host, strconv.Itoa(n.Port+offset))
}

// listen returns all interfaces for a host name, because many systems resolve their own name to a
// loopback address.
func (n Node) listen(offset int) string {
	if net.ParseIP(n.Host) == nil && !n.isLoopback() {
		return ":" + strconv.Itoa(n.Port+offset)
	}
	return n.advertised(offset)
}

func (n Node) isLoopback() bool { return n.Host == "localhost" || net.ParseIP(n.Host).IsLoopback() }

// matches reports whether an argument describes n. The argument may omit all but the address.
func (n Node) matches(arg Node) bool {
	arg.ID = cmp.Or(arg.ID, n.ID)
	arg.Site = cmp.Or(arg.Site, n.Site)
	arg.Zone = cmp.Or(arg.Zone, n.Zone)
	arg.Founder = n.Founder
	return arg == n
}

// inventory is the record from which the folders of the nodes are made.
type inventory struct {
	Nodes []Node `json:"nodes"`
	// Retired has the IDs of former nodes, which a cluster never accepts again.
	Retired []string `json:"retired,omitempty"`
	// TLSNames are in the HTTP certificate of every node.
	TLSNames []string `json:"tls_names,omitempty"`
}

// found fills an empty inventory. The site of the first node becomes the primary site.
func (v *inventory) found(r Request) error {
	v.TLSNames = r.TLSNames
	primary := cmp.Or(r.Nodes[0].Site, meta.DefaultSite)
	for _, n := range r.Nodes {
		n.Site = cmp.Or(n.Site, primary)
		n.Founder = n.Site == primary
		if err := v.add(n, r.Nodes); err != nil {
			return err
		}
	}
	return nil
}

// update applies a request to an existing inventory. Applying it twice changes nothing more.
func (v *inventory) update(r Request) error {
	for _, id := range r.Retire {
		if err := v.retire(id); err != nil {
			return err
		}
	}
	for _, n := range r.Nodes {
		if slices.ContainsFunc(v.Nodes, func(old Node) bool { return old.matches(n) }) {
			continue
		}
		if !r.Add {
			return fmt.Errorf("the cluster in %s has no node %s; pass --add to add it, or another --out for a new cluster", r.Dir, n)
		}
		n.Site = cmp.Or(n.Site, v.Nodes[0].Site)
		if err := v.add(n, r.Nodes); err != nil {
			return err
		}
	}
	if len(r.TLSNames) > 0 && !slices.Equal(r.TLSNames, v.TLSNames) {
		if !r.Renew {
			return errors.New("another --tls-name needs new certificates; pass --renew too")
		}
		v.TLSNames = r.TLSNames
	}
	return nil
}

// add appends a node. Its default ID is none of the IDs in requested.
func (v *inventory) add(n Node, requested []Node) error {
	for number := len(v.Nodes) + len(v.Retired) + 1; n.ID == ""; number++ {
		id := "n" + strconv.Itoa(number)
		if !v.hasUsed(id) && indexOf(requested, id) < 0 {
			n.ID = id
		}
	}
	if v.hasUsed(n.ID) {
		return fmt.Errorf("the ID %s belongs to another node or a retired node; choose a new ID", n.ID)
	}
	if len(v.Nodes) >= meta.MaxNodesLimit {
		return fmt.Errorf("a cluster has at most %d nodes", meta.MaxNodesLimit)
	}
	for _, other := range v.Nodes {
		distance := max(n.Port-other.Port, other.Port-n.Port)
		if n.Host == other.Host && distance < portsPerNode {
			return fmt.Errorf("%s overlaps the %d ports of %s; use another host or port, or --retire a node that you replace",
				n.Address(), portsPerNode, other)
		}
		if n.isLoopback() != other.isLoopback() {
			return fmt.Errorf("%s and %s cannot reach each other; use loopback addresses for all nodes or for none", n.Host, other.Host)
		}
	}
	v.Nodes = append(v.Nodes, n)
	return nil
}

func (v *inventory) retire(id string) error {
	i := indexOf(v.Nodes, id)
	switch {
	case slices.Contains(v.Retired, id):
		return nil
	case i < 0:
		return fmt.Errorf("--retire: there is no node %q; run the command without this flag to list the nodes", id)
	case len(v.Nodes) == 1:
		return fmt.Errorf("--retire: %s is the last node; add another node first", id)
	}
	v.Nodes = slices.Delete(v.Nodes, i, i+1)
	v.Retired = append(v.Retired, id)
	return nil
}

func (v *inventory) hasUsed(id string) bool {
	return indexOf(v.Nodes, id) >= 0 || slices.Contains(v.Retired, id)
}

func indexOf(nodes []Node, id string) int {
	return slices.IndexFunc(nodes, func(n Node) bool { return n.ID == id })
}

// joinList returns the setting join. Only a node in its own list can create a cluster (ADR 30). So
// the founders list exactly the founders, and every other node omits itself. After a retirement the
// cluster exists, and the remaining founders omit themselves too.
func (v *inventory) joinList(n Node) string {
	creates := n.Founder && len(v.Retired) == 0
	var addresses []string
	for _, other := range v.Nodes {
		listed := other.ID != n.ID
		if creates {
			listed = other.Founder
		}
		if listed {
			addresses = append(addresses, other.advertised(peerPort))
		}
	}
	return strings.Join(addresses, ",")
}

// urls returns one listener of every node, comma-separated.
func (v *inventory) urls(offset int) string {
	var urls []string
	for _, n := range v.Nodes {
		urls = append(urls, "https://"+n.advertised(offset))
	}
	return strings.Join(urls, ",")
}
