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
	if len(c.HTTP.MetricsUsers) > 0 && (c.HTTP.MetricsOpen || c.HTTP.MetricsAddr != "") {
		l.conflict("http.metrics_users", "it must be empty if http.metrics_unauthenticated or "+
			"http.metrics_addr serves /metrics without credentials")
	}
	l.addresses()
	if !c.Security.Enabled && !Loopback(c.HTTP.Addr) {
		l.warn("security is off (from %s) and http.addr is %s: anyone who can reach this "+
			"address has full access",
			l.loaded.Origin("security.enabled"), c.HTTP.Addr)
	}
	if c.HTTP.PprofAddr != "" && !Loopback(c.HTTP.PprofAddr) {
		l.warn("http.pprof_addr is %s: the profiler exposes the server's memory to "+
			"anyone who can reach this address",
			c.HTTP.PprofAddr)
	}
}

// conflict rejects a key's value because it conflicts with another key.
func (l *loader) conflict(key, reason string) {
	value := l.byKey[key].get(&l.loaded.Config)
	l.reject(key, value, l.loaded.Origin(key), reason)
}

// addresses rejects two listeners on the same address.
func (l *loader) addresses() {
	keys := []string{"http.addr", "cluster.addr", "http.metrics_addr", "http.pprof_addr"}
	for i, key := range keys {
		for _, earlier := range keys[:i] {
			a, b := l.byKey[earlier].get(&l.loaded.Config), l.byKey[key].get(&l.loaded.Config)
			if collide(a, b) {
				l.conflict(key, fmt.Sprintf("it must differ from %s, which is %s (from %s)",
					earlier, a, l.loaded.Origin(earlier)))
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

func isHostPattern(s string) bool {
	name := strings.TrimPrefix(s, "*.")
	return s == "*" || name != "" && !strings.ContainsAny(name, "*:/ ")
}

func isWildcard(host string) bool {
	ip := net.ParseIP(host)
	return host == "" || ip != nil && ip.IsUnspecified()
}

// Loopback reports whether an address can be reached from this machine only.
func Loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	return err == nil && (host == "localhost" || ip != nil && ip.IsLoopback())
}

// OwnHosts returns http.allowed_hosts and the names that the configuration gives this cluster's
// nodes. The node ID is among them because it defaults to the hostname.
func (c *Config) OwnHosts() []string {
	hosts := append([]string{c.Cluster.NodeID}, c.HTTP.AllowedHosts...)
	for _, addr := range append([]string{c.HTTP.Addr, c.Cluster.AdvertiseAddr}, c.Cluster.Peers...) {
		host, _, _ := net.SplitHostPort(addr[strings.IndexByte(addr, '@')+1:])
		if host != "" {
			hosts = append(hosts, host)
		}
	}
	return hosts
}
