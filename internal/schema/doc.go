// Package schema validates messages with JSON Schema. It also checks the schema documents
// themselves, and whether a new version of a document accepts everything that the old one accepted.
//
// # Rules
//
//	S1  The cost of validating a message is limited: the validator visits each value in it at most
//	    a fixed number of times. Documents that could exceed this are refused: see [Compile].
//	S2  References must stay inside the document. Nothing is read from files or from the network.
//	S3  A message is exactly one JSON text in UTF-8. Numbers are compared exactly. If a key occurs
//	    twice, the last value counts. The keyword format is enforced.
//	S4  A new version is accepted only if it is known to accept every message that the old version
//	    accepts. There is one deliberate exception: an optional property may be added to an object
//	    that allowed unknown properties.
//	S5  The memory for a validation report is limited while the report is made. Each array or
//	    object adds only a few errors, and fewer the deeper it is nested. Clients see at most 2
//	    KiB.
//	S6  Only a few expensive checks run at the same time. Further ones wait up to 5 s. (BUSY)
//
// The validator is github.com/santhosh-tekuri/jsonschema. members.go replaces its checks of arrays,
// objects, large enumerations and duplicates: the validator would collect an error for every member
// and compare every pair of items.
//
// Errors caused by the client have the type [*Error]. They may quote a message, so neither this
// package nor the server logs them.
//
// Files:
//
//	compile.go                    compiles a document and validates messages
//	decode.go                     decodes JSON texts
//	count.go, bounds.go, recursion.go, pattern.go  refuse expensive documents (S1)
//	graph.go                      the subschemas of a document
//	members.go, canonical.go      arrays, objects and enumerations
//	report.go, errors.go          errors
//	history.go                    versions of a topic's schema
//	compat.go, compat_values.go, compat_members.go, same.go  compare two versions (S4)
//	checker.go                    cache of compiled schemas, and the limit S6
package schema
