package config

import (
	"fmt"
	"net"
	"slices"
	"strings"
)

// minPeers is the size of the smallest cluster that survives the loss of a node.
const minPeers = 3

// Peer is an entry of cluster.peers.
type Peer struct{ ID, Addr string }

// SingleNode reports whether the node has no peers.
func (c Cluster) SingleNode() bool { return len(c.Peers) == 0 }

// PeerList returns the entries of Peers.
func (c Cluster) PeerList() (peers []Peer) {
	for _, entry := range c.Peers {
		id, addr, _ := strings.Cut(entry, "@")
		peers = append(peers, Peer{id, addr})
	}
	return peers
}

// Advertised returns the address that peers dial: the first dialable one of AdvertiseAddr, this
// node's entry in Peers, and Addr. It returns "" if there is none.
func (c Cluster) Advertised() string {
	for _, addr := range []string{c.AdvertiseAddr, c.addrOf(c.NodeID), c.Addr} {
		if isDialable(addr) {
			return addr
		}
	}
	return ""
}

// ForClients returns the address at which clients can reach one of this node's listeners.
func (c Cluster) ForClients(listening string) string {
	host, port, _ := net.SplitHostPort(listening)
	if isWildcard(host) && !c.SingleNode() {
		host, _, _ = net.SplitHostPort(c.Advertised())
	}
	return net.JoinHostPort(host, port)
}

// addrOf returns a node's address in Peers, or "".
func (c Cluster) addrOf(id string) string {
	for _, p := range c.PeerList() {
		if p.ID == id {
			return p.Addr
		}
	}
	return ""
}

// isDialable reports whether addr names one host and one port.
func isDialable(addr string) bool {
	host, port, _ := net.SplitHostPort(addr)
	return isAddr(addr) && !isWildcard(host) && isPort(port, 1)
}

// cluster validates the clustering keys.
func (l *loader) cluster(joining bool) {
	c := &l.loaded.Config
	l.certificates()
	if c.Cluster.SingleNode() {
		if len(c.Cluster.InitialMembers) > 1 {
			l.conflict("cluster.initial_members", "it needs cluster.peers")
		}
		return
	}
	if len(c.Cluster.Peers) < minPeers && !joining {
		l.conflict("cluster.peers", "it must list at least three nodes, or none")
	}
	l.peers()
	l.ownAddress()
	l.clusterSecret()
	// Such a cluster would look healthy, although no other machine can use it.
	if advice := l.loaded.ListenAdvice(); advice != "" && !Loopback(c.Cluster.Advertised()) {
		l.warn("%s", advice)
	}
}

// peers checks that the peers are distinct, and include the initial members.
func (l *loader) peers() {
	c := l.loaded.Cluster
	peers := c.PeerList()
	for i, p := range peers {
		clashes := func(q Peer) bool { return p.ID == q.ID || p.Addr == q.Addr }
		if slices.ContainsFunc(peers[:i], clashes) {
			l.conflict("cluster.peers", c.Peers[i]+" repeats the name or address of another entry")
		}
	}
	for _, id := range c.InitialMembers {
		if c.addrOf(id) == "" {
			l.conflict("cluster.initial_members", id+" must be in cluster.peers")
		}
	}
}

// ownAddress checks that this node has an address that its peers can dial, and that is not theirs.
func (l *loader) ownAddress() {
	c := l.loaded.Cluster
	own := c.Advertised()
	if strings.HasSuffix(c.Addr, ":0") {
		l.conflict("cluster.addr", "a node with peers needs a fixed port")
	} else if own == "" {
		l.conflict("cluster.node_id", "this node is not in cluster.peers, "+
			"so cluster.advertise_addr must give its address")
	}
	for _, p := range c.PeerList() {
		if p.Addr == own && p.ID != c.NodeID {
			l.conflict("cluster.node_id",
				fmt.Sprintf("cluster.peers lists %s at this node's address %s", p.ID, own))
		}
	}
}

// clusterSecret requires a secret, unless security is off and the operator has opted out of it.
func (l *loader) clusterSecret() {
	c := &l.loaded.Config
	switch {
	case c.Secrets.ClusterSecret != "":
	case c.Security.AllowInsecureCluster && !c.Security.Enabled:
		l.warn("NARAD_CLUSTER_SECRET is not set: anyone who can reach %s can act as a node",
			c.Cluster.Addr)
	default:
		l.conflict("cluster.peers", "a node with peers needs the environment variable "+
			"NARAD_CLUSTER_SECRET, set to the same random value on every node")
	}
}

// certificates checks the files of both listeners that can have a certificate.
func (l *loader) certificates() {
	l.allOrNone("HTTPS needs both a certificate and its key", "http.tls_cert_file", "http.tls_key_file")
	l.allOrNone("mutual TLS needs all three files", "security.cluster_tls_cert_file",
		"security.cluster_tls_key_file", "security.cluster_tls_ca_file")
	switch s := l.loaded.Security; {
	case !s.TLSOptional:
	case s.TLSCertFile == "":
		l.conflict("security.cluster_tls_optional", "it needs security.cluster_tls_cert_file")
	default:
		l.warn("security.cluster_tls_optional admits nodes without a certificate: " +
			"remove it once every node has one")
	}
}

// allOrNone rejects those of the keys that are empty, unless all are.
func (l *loader) allOrNone(why string, keys ...string) {
	if !slices.ContainsFunc(keys, func(key string) bool { return l.value(key) != "" }) {
		return
	}
	for _, key := range keys {
		if l.value(key) == "" {
			l.reject(key, `""`, l.loaded.Origin(key), why)
		}
	}
}
