// Package testcluster runs real narad processes, singly or as a cluster, for tests and benchmarks.
// Nodes are configured through environment variables only.
//
// The processes listen on loopback addresses, or in network namespaces of their own. On Linux they
// die with the process that started them.
//
//	binary.go           building the narad binary
//	process.go          one process and its log
//	cluster.go          nodes: start, stop, kill, wipe
//	network.go          addresses
//	proxy.go            network partitions, using a proxy in front of each node
//	namespace_linux.go  network partitions, using kernel routing rules
package testcluster
