// Package vfstest tests that every implementation of package vfs keeps the rules of its interfaces.
//
// [Run] is the suite for a [vfs.Dir] and the files below it, [RunFS] the one for a [vfs.FS]. Both
// are independent of the operating system. Features of a single implementation (symbolic links,
// permissions, other processes) have their tests beside that implementation. [Differential] applies
// one random sequence of operations to two directories and compares every result and the final
// contents. So it also tests a simulated disk in cases that the suite does not name.
//
// None of them tests durability, because the operating system cannot be crashed here. The simulated
// disk tests rules D1 to D5.
//
// Files: vfstest.go (Run, RunFS), names.go (names, directories, lists), move.go (rename, remove,
// pinning), files.go (bytes), identity.go (ID), closing.go (use after Close), locks.go,
// functions.go (ReadFile, ReplaceFile, RemoveAll), differential.go.
package vfstest
