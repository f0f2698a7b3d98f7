//go:build integration

// Package test runs the files in deploy/ with the real programs: narad, helm, docker-compose,
// haproxy, nginx and prometheus. Use "make deploy-test". A test skips if its program is missing.
//
// Only "make container-test" runs containers. The other tests start each container's command as a
// local process, and replace its host names with loopback addresses and its mounts with temporary
// directories.
package test
