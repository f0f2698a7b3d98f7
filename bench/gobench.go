package bench

import (
	"bytes"
	"fmt"
	"os/exec"
	"regexp"
	"strings"

	"golang.org/x/perf/benchfmt"
)

// goBench runs the Go benchmarks for the PERF requirements and returns ns/op and allocs/op, keyed
// by the name after "PERF". It keeps the minimum across runs, because noise only slows a run down.
// It requires the source tree and the go command.
func goBench(o Options, packages ...string) (ns, allocs map[string]float64, err error) {
	args := []string{
		"test", "-run", "^$", "-bench", "^BenchmarkPERF", "-benchmem",
		"-count", pick(o, "1", "3"), "-benchtime", pick(o, "20ms", "200ms"),
	}
	args = append(args, packages...)
	out, err := exec.Command("go", args...).CombinedOutput()
	if err != nil {
		return nil, nil, fmt.Errorf("go %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	ns, allocs = parseBench(out)
	return ns, allocs, nil
}

// parseBench returns the best ns/op and allocs/op of each PERF benchmark in go test's output.
func parseBench(out []byte) (ns, allocs map[string]float64) {
	ns, allocs = map[string]float64{}, map[string]float64{}
	for r := benchfmt.NewReader(bytes.NewReader(out), "go test"); r.Scan(); {
		result, ok := r.Result().(*benchfmt.Result)
		if !ok {
			continue
		}
		name := gomaxprocs.ReplaceAllString(strings.TrimPrefix(result.Name.String(), "PERF"), "")
		keepMin := func(best map[string]float64, unit string, scale float64) {
			v, ok := result.Value(unit)
			if old, seen := best[name]; ok && (!seen || v*scale < old) {
				best[name] = v * scale
			}
		}
		keepMin(ns, "sec/op", 1e9)
		keepMin(allocs, "allocs/op", 1)
	}
	return ns, allocs
}

var gomaxprocs = regexp.MustCompile(`-\d+$`)
