//go:build integration

// Package clienttest runs real, unmodified SQS clients against real narad processes. Use
// "make sqs-test", which installs the clients. The programs that drive them are in testdata.
package clienttest
