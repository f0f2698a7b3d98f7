package testcluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

var built string // the temporary build directory, if any

// Binary builds narad once per test run and returns its path. NARAD_BINARY overrides it. The
// package's TestMain must call [Main].
var Binary = sync.OnceValues(func() (string, error) {
	if path := os.Getenv("NARAD_BINARY"); path != "" {
		return path, nil
	}
	dir, err := os.MkdirTemp("", "narad-test-")
	if err != nil {
		return "", err
	}
	built = dir
	return Build(dir)
})

// Build builds narad into dir and returns its path. It must run inside the source tree.
func Build(dir string) (string, error) {
	if errUnsupported != nil {
		return "", errUnsupported
	}
	path := filepath.Join(dir, "narad")
	cmd := exec.Command("go", "build", "-o", path, "narad/cmd/narad")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("narad does not build: %w\n%s", err, out)
	}
	return path, nil
}

// Main runs the tests and removes the built binary.
func Main(m interface{ Run() int }) {
	code := m.Run()
	if built != "" {
		os.RemoveAll(built)
	}
	os.Exit(code)
}
