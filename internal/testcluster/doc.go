// Package testcluster runs real narad processes, singly or as a cluster, for tests and benchmarks.
// Nodes are configured through environment variables only.
//
// The processes listen on loopback addresses, or in network namespaces of their own. On Linux they
// die with the process that started them.
//
//	process.go          one process and its log
//	cluster.go          nodes: start, stop, kill, wipe
//	network.go          addresses
//	proxy.go            cuts by a proxy before each node
//	namespace_linux.go  cuts by the kernel
package testcluster
