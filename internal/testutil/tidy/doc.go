// Package tidy enforces module-wide source rules. It contains only tests. The slow ones skip at the
// short size, and "make lint" runs them.
//
// Each rule is a function from the module's parsed sources to a list of violations. A companion
// test runs it on synthetic sources with known violations, so that a rule that stops matching also
// fails. Each failure states the problem, the reason for the rule, and the fix.
//
//   - lattice_test.go: which package may import which, and which may use the operating system.
//   - determinism_test.go: identifiers that simulated code must not use, and their replacements.
//   - maps_test.go: no observable map iteration order; needs type information.
//   - text_test.go: package comments, formatting, unfinished-work markers, skipped tests,
//     machine-specific paths.
//   - references_test.go: files, tests and headings mentioned in prose must exist, and
//     docs/README.md lists every page.
//   - cited_test.go: which lines of docs/requirements.md a test, checker or mutant cites; -v prints
//     the table.
//   - delivery_test.go: the tests, invariants and profiles that evidence.md cites must exist.
//   - commits_test.go: no page names a commit, other than for a data format.
//   - width_test.go: prose wraps at 100 columns.
//   - explore_test.go: how .ci/explore selects and resumes its steps.
//   - module_test.go: loads the sources.
package tidy
