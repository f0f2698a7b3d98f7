// Package mutants keeps known bugs as small patches and measures whether the simulator, or a named
// test, finds them.
//
// Each patch under testdata/PACKAGE plants one bug in that package. Its header gives the bug, the
// symptom that an observer sees, the rule that it breaks, and the checks that are expected to catch
// it:
//
//	mutant: BUG-99 the committer writes the anchor slot
//	symptom: after a power loss the frontier falls back to consumer.offset
//	rule: COM-14
//	expect: INV-12 INV-09 INV-11
//	profile: big (optional: the profile that exposes the bug soonest)
//
// README.md says which patches are kept. If another randomized tier than the simulator catches the
// bug, or seeds reach it too rarely, the header names the tests that must fail instead:
//
//	test: ./sim/systemtest TestSystem
//
// A bug that no check catches yet has "expect: undetected". It is kept up to date, and run
// only with --undetected.
//
// [Mutant.Overlay] applies a patch to copies of the source files, which replace the originals
// through "go build -overlay". Production code therefore never contains a switch for a bug. A hunk
// may have moved but must still match exactly once; otherwise the patch is stale, which is an
// error. After a refactoring, [Tree.Refresh] adapts stale patches. [Combine] lets many patches
// share one build.
//
// The package also makes mutants automatically. [Instrument] wraps every condition in a probe,
// again in an overlay, so that one binary can drop any of them. A [Runner] surveys the seeds in
// which each condition decides, and runs its mutant on those. README.md defines the terms.
//
// This package is not a stable API.
package mutants
