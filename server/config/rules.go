package config

import (
	"fmt"
	"net"
	"strings"
	"time"
)

// MaxWait is the consume wait limit when http.max_consume_wait is 0.
const MaxWait = 30 * time.Second

// ConsumeWait returns how long a consume may wait for a message.
func (h HTTP) ConsumeWait() time.Duration {
	if h.MaxConsumeWait == 0 {
		return MaxWait
	}
	return h.MaxConsumeWait
}

// rules validates constraints between keys. Each value has already been validated individually.
func (l *loader) rules() {
	c := &l.loaded.Config
	if c.Cluster.NodeID == "" {
		l.reject("cluster.node_id", `""`, "the hostname",
			"it must be "+l.byKey["cluster.node_id"].allowed)
	}

	// A long poll must be able to finish, both normally and during a shutdown.
	wait := fmt.Sprintf("http.max_consume_wait, which is %s (from %s)",
		c.HTTP.ConsumeWait(), l.loaded.Origin("http.max_consume_wait"))
	if c.HTTP.WriteTimeout <= c.HTTP.ConsumeWait() {
		l.conflict("http.write_timeout", "it must be more than "+wait)
	}
	if c.HTTP.ShutdownGrace < c.HTTP.ConsumeWait() {
		l.conflict("http.shutdown_grace", "it must be at least "+wait)
	}

	if c.Topic.DefaultPartitions > c.Topic.MaxPartitions {
		l.conflict("topic.default_partitions", fmt.Sprintf(
			"it must be at most topic.max_partitions, which is %d (from %s)",
			c.Topic.MaxPartitions, l.loaded.Origin("topic.max_partitions")))
	}
	metricsAreOpen := c.HTTP.MetricsOpen || c.HTTP.MetricsAddr != ""
	if len(c.HTTP.MetricsUsers) > 0 && metricsAreOpen {
		l.conflict("http.metrics_users", "it must be empty if http.metrics_unauthenticated or "+
			"http.metrics_addr serves /metrics without credentials")
	}
	if c.SQS.Replicas > 1 && l.loaded.OneCopy {
		l.warn("sqs.replicas is %d, but this development server keeps one copy", c.SQS.Replicas)
		c.SQS.Replicas = 1
	}
	if c.SQS.Replicas > 1 && len(c.Cluster.Peers) == 0 {
		l.conflict("sqs.replicas", "it must be 1 on a single node; three copies need cluster.peers")
	}
	l.addresses()

	if !c.Security.Enabled && !Loopback(c.HTTP.Addr) {
		l.warn("security is off (from %s) and http.addr is %s: anyone who can reach this "+
			"address has full access",
			l.loaded.Origin("security.enabled"), c.HTTP.Addr)
	}
	if !c.Security.Enabled && c.SQS.Addr != "" && !Loopback(c.SQS.Addr) {
		l.warn("security is off (from %s) and sqs.addr is %s: anyone who can reach this "+
			"address has full access to all queues",
			l.loaded.Origin("security.enabled"), c.SQS.Addr)
	}
	if c.HTTP.PprofAddr != "" && !Loopback(c.HTTP.PprofAddr) {
		l.warn("http.pprof_addr is %s: the profiler exposes the server's memory to "+
			"anyone who can reach this address",
			c.HTTP.PprofAddr)
	}
}

// conflict rejects a key's value because it conflicts with another key.
func (l *loader) conflict(key, reason string) {
	l.reject(key, l.value(key), l.loaded.Origin(key), reason)
}

// addresses rejects two listeners on the same address.
func (l *loader) addresses() {
	keys := []string{"http.addr", "cluster.addr", "http.metrics_addr", "http.pprof_addr", "sqs.addr"}
	for i, key := range keys {
		for _, earlier := range keys[:i] {
			if collide(l.value(earlier), l.value(key)) {
				l.conflict(key, fmt.Sprintf("it must differ from %s, which is %s (from %s)",
					earlier, l.value(earlier), l.loaded.Origin(earlier)))
			}
		}
	}
}

// collide reports whether listeners on a and b would conflict.
func collide(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	if errA != nil || errB != nil || portA != portB || portA == "0" {
		return false
	}
	return hostA == hostB || isWildcard(hostA) || isWildcard(hostB)
}

// isHostPattern reports whether s is a host name, "*.domain" or "*".
func isHostPattern(s string) bool {
	if s == "*" {
		return true
	}
	name := strings.TrimPrefix(s, "*.")
	return name != "" && !strings.ContainsAny(name, "*:/ ")
}

// isWildcard reports whether a listener on host accepts connections on all interfaces.
func isWildcard(host string) bool {
	return host == "" || net.ParseIP(host).IsUnspecified()
}

// Loopback reports whether an address can be reached from this machine only.
func Loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// OwnHosts returns http.allowed_hosts and the names that the configuration gives this cluster's
// nodes. The node ID is among them because it defaults to the hostname.
func (c *Config) OwnHosts() []string {
	hosts := append([]string{c.Cluster.NodeID}, c.HTTP.AllowedHosts...)
	addrs := append([]string{c.HTTP.Addr, c.SQS.Addr, c.Cluster.AdvertiseAddr}, c.Cluster.Peers...)
	if _, host, found := strings.Cut(strings.TrimSuffix(c.SQS.PublicURL, "/"), "://"); found {
		host, _, _ = strings.Cut(host, ":")
		hosts = append(hosts, host)
	}
	for _, addr := range addrs {
		addr = addr[strings.IndexByte(addr, '@')+1:] // a peer's entry starts with its ID
		host, _, _ := net.SplitHostPort(addr)
		if host != "" {
			hosts = append(hosts, host)
		}
	}
	return hosts
}
