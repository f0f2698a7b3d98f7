package main

import (
	"os"
	"os/exec"
	"runtime/debug"
	"strings"
	"sync"
)

// commit names the source of this binary, on which the run of a seed depends. "go run" does not
// stamp it, but works only in the checkout.
var commit = sync.OnceValue(func() string {
	stamp := map[string]string{}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			stamp[s.Key] = s.Value
		}
	}
	revision, modified := stamp["vcs.revision"], stamp["vcs.modified"] == "true"
	if revision == "" {
		binary, _ := os.Executable() // without it, the commit is unknown
		if revision, modified = checkoutOf(binary); revision == "" {
			return "unknown"
		}
	}
	revision = revision[:min(len(revision), 12)]
	if modified || strings.Contains(os.Getenv("GOFLAGS"), "-overlay") {
		revision += "-dirty"
	}
	return revision
})

// checkoutOf returns the commit of the current directory, unless the binary cannot have been built
// from it, because HEAD has moved since.
func checkoutOf(binary string) (revision string, modified bool) {
	// The second argument fails in any other repository.
	git := exec.Command("git", "rev-parse", "HEAD", "HEAD:cmd/narad-sim", "--git-path", "logs/HEAD")
	out, err := git.Output()
	lines := strings.Split(string(out), "\n")
	if err != nil || len(lines) < 3 {
		return "", false
	}
	built, err := os.Stat(binary)
	if err != nil {
		return "", false
	}
	// "go run" reuses an older binary from its cache only if the source is the same.
	isCached := strings.Contains(binary, "go-build")
	moved, err := os.Stat(lines[2])
	if err == nil && !isCached && moved.ModTime().After(built.ModTime()) {
		return "", false
	}
	changes, err := exec.Command("git", "status", "--porcelain").Output() // as in Go's own stamp
	return lines[0], err != nil || len(changes) > 0
}
