// Package tidy tests the rules that hold for the whole source of the module. It contains only
// tests.
//
// Each rule is a function that takes the parsed sources of the module and returns the places that
// break it. A second test plants violations in invented sources, so that a rule which no longer
// finds anything fails too. Each failure names the problem, the reason for the rule, and the right
// way.
//
//   - lattice_test.go: which package may import which, and which may use the operating system.
//   - determinism_test.go: the names that simulated code must not use, and their replacements.
//   - maps_test.go: no loop over a map whose order can be observed; needs type information.
//   - text_test.go: package comments, formatting, forbidden marks, skipped tests, paths of one
//     machine.
//   - references_test.go: the files, tests and headings that prose names exist.
//   - cited_test.go: which lines of docs/requirements.md a test, checker or mutant cites; -v prints
//     the table.
//   - delivery_test.go: the test reads the sources and docs that state the delivery contract.
//   - module_test.go: reads the sources.
package tidy
