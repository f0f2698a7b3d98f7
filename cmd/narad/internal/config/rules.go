package config

import (
	"fmt"
	"net"
	"time"
)

// MaxWait is the longest waiting time of a consume if http.max_consume_wait is 0.
const MaxWait = 30 * time.Second

// ConsumeWait returns the longest time that a consume may wait for a message.
func (h HTTP) ConsumeWait() time.Duration {
	if h.MaxConsumeWait == 0 {
		return MaxWait
	}
	return h.MaxConsumeWait
}

// rules checks the rules that concern several keys. Each value has been checked by itself before.
func (l *loader) rules() {
	c := &l.loaded.Config
	if c.Cluster.NodeID == "" {
		l.refuse("cluster.node_id", `""`, "the name of the host",
			"it must be "+l.byKey["cluster.node_id"].allowed)
	}
	wait := fmt.Sprintf("http.max_consume_wait, which is %s (from %s)",
		c.HTTP.ConsumeWait(), l.loaded.Origin("http.max_consume_wait"))
	if c.HTTP.WriteTimeout <= c.HTTP.ConsumeWait() {
		l.contradiction("http.write_timeout", "it must be more than "+wait)
	}
	if c.HTTP.ShutdownGrace < c.HTTP.ConsumeWait() {
		l.contradiction("http.shutdown_grace", "it must be at least "+wait)
	}
	if c.Topic.DefaultPartitions > c.Topic.MaxPartitions {
		l.contradiction("topic.default_partitions", fmt.Sprintf(
			"it must be at most topic.max_partitions, which is %d (from %s)",
			c.Topic.MaxPartitions, l.loaded.Origin("topic.max_partitions")))
	}
	l.addresses()
	if !c.Security.Enabled && !Loopback(c.HTTP.Addr) {
		l.warn("security is off (from %s) and http.addr is %s: everybody who can reach this "+
			"address may do everything",
			l.loaded.Origin("security.enabled"), c.HTTP.Addr)
	}
	if c.HTTP.PprofAddr != "" && !Loopback(c.HTTP.PprofAddr) {
		l.warn("http.pprof_addr is %s: the profiler shows the memory of the server to "+
			"everybody who can reach this address",
			c.HTTP.PprofAddr)
	}
}

// contradiction refuses the value of a key because of another key's value.
func (l *loader) contradiction(key, trouble string) {
	value := l.byKey[key].get(&l.loaded.Config)
	l.refuse(key, value, l.loaded.Origin(key), trouble)
}

// addresses refuses two listeners on one address.
func (l *loader) addresses() {
	keys := []string{"http.addr", "cluster.addr", "http.metrics_addr", "http.pprof_addr"}
	for i, key := range keys {
		for _, earlier := range keys[:i] {
			a, b := l.byKey[earlier].get(&l.loaded.Config), l.byKey[key].get(&l.loaded.Config)
			if collide(a, b) {
				l.contradiction(key, fmt.Sprintf("it must differ from %s, which is %s (from %s)",
					earlier, a, l.loaded.Origin(earlier)))
			}
		}
	}
}

// collide reports whether two servers cannot listen on these addresses at the same time.
func collide(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	if errA != nil || errB != nil || portA != portB || portA == "0" {
		return false
	}
	return hostA == hostB || everywhere(hostA) || everywhere(hostB)
}

func everywhere(host string) bool {
	ip := net.ParseIP(host)
	return host == "" || ip != nil && ip.IsUnspecified()
}

// Loopback reports whether an address can be reached from this machine only.
func Loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	return err == nil && (host == "localhost" || ip != nil && ip.IsLoopback())
}
