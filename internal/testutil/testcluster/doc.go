// Package testcluster runs real narad processes, singly or as a cluster, for tests and benchmarks.
// Nodes are configured through environment variables only.
//
// The processes listen on loopback addresses, or in network namespaces of their own. On Linux they
// die with the process that started them.
//
// Network partitions are made by a proxy in front of each node or, with namespaces, by the kernel's
// routing rules.
package testcluster
