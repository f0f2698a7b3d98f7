// Package compattest checks that today's code opens the data of earlier builds. It contains only
// tests.
//
// This package is not a stable API.
//
// testdata has a directory for each build, which "make stored-data" has written. Each archive in it
// holds the data directories of the library, a node or a cluster that was stopped or killed, and a
// record of their contents. Never rewrite an archive to make the test pass: users have such data.
//
// record_test.go defines the record, write_test.go has a build write an archive, and open_test.go
// checks one. restore_test.go restores its backup. The checks run in virtual time and on an
// in-memory network (host_test.go), so they depend neither on the date nor on the addresses that
// the archive was written with.
package compattest
