// Package schema validates messages against JSON Schema. It also validates the schema documents
// themselves, and checks that a new version accepts everything the old one did.
//
// This package is not a stable API.
//
// # Invariants
//
//	S1  Validation stops once it exceeds a budget of CPU and memory, or its context is cancelled.
//	    The budget depends only on the message's size, and the verdict not on the machine or its
//	    load. Checking a new document has a budget too.
//	S2  References must stay inside the document. Nothing is read from files or the network.
//	S3  A message is exactly one JSON text in UTF-8. Numbers are compared exactly, the last
//	    duplicate key wins, and "format" is enforced.
//	S4  A new version is accepted only if it provably accepts every message the old one does, with
//	    one deliberate exception: an optional property may be added to an object that allowed
//	    unknown properties.
//	S5  A validation report uses bounded memory while it is built. Each array or object contributes
//	    only a few errors, fewer the deeper it is nested. Clients see at most 2 KiB.
//	S6  Only a few large or heavy checks run concurrently, shared fairly among users. The rest wait
//	    for up to 5 s. (BUSY) A check leaves no large stack behind.
//	S7  The cache of compiled schemas is limited by the memory that they retain.
//
// The validator is github.com/santhosh-tekuri/jsonschema. members.go replaces its checks for
// arrays, objects, large enums and duplicates, which would collect an error for every member and
// compare every pair of items.
//
// Errors caused by the client have type [*Error]. They may quote a message, so neither this package
// nor the server logs them.
//
// # Reading order
//
// Start with compile.go, which compiles documents and validates messages. meter.go and cost.go
// charge that work to a budget (S1), and checker.go adds the slots and the cache (S6, S7). The
// comparison of versions (S4) stands apart, and starts in history.go and compat.go.
package schema
