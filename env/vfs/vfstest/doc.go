// Package vfstest is the conformance suite for implementations of package vfs.
//
// [Run] tests a [vfs.Dir] and its files, and [RunFS] tests a [vfs.FS]. Both are independent of the
// operating system; implementation-specific features (symbolic links, permissions, other processes)
// are tested next to the implementation. [Differential] applies the same random operations to two
// directories and compares the results, which covers cases that the suite does not list.
//
// None of them tests durability, because a test cannot crash the operating system. The simulated
// disk's tests cover rules D1 to D5.
package vfstest
