// Package fuzz holds the fuzz targets that span several packages: complete simulation runs, and
// complete engines on real files. Targets for formats and parsers live in their own packages;
// docs/internals/fuzz.md lists them all. This package is not a stable API.
//
//	FuzzWorld   the input drives a simulation's clients, faults and schedule
//	FuzzEngine  the input is a sequence of operations and crashes on a real engine
//	FuzzCanary  FuzzEngine with a planted bug; TestCanary checks that it fails
package fuzz
