package testcluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

var (
	inMain bool   // Main is running the tests
	built  string // the temporary build directory, if any
)

// Binary is like [Build], but builds at most once per test run. The package's TestMain must call
// [Main].
var Binary = sync.OnceValues(func() (string, error) {
	if !inMain {
		return "", errors.New("a package that runs narad needs a TestMain that calls testcluster.Main")
	}
	dir, err := os.MkdirTemp("", "narad-test-")
	if err != nil {
		return "", err
	}
	built = dir
	return Build(dir)
})

// Build builds narad into dir and returns its path. It must run inside the source tree. If
// NARAD_BINARY is set, it returns that path instead, so that many packages can share one build.
func Build(dir string) (string, error) {
	if errUnsupported != nil {
		return "", errUnsupported
	}
	if path := os.Getenv("NARAD_BINARY"); path != "" {
		return path, nil
	}
	path := filepath.Join(dir, "narad")
	// Debug information would double the time of the link.
	cmd := exec.Command("go", "build", "-ldflags=-w", "-o", path, "narad/cmd/narad")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("narad does not build: %w\n%s", err, out)
	}
	return path, nil
}

// Main runs the tests and removes the built binary. .ci/real-packages finds the packages that start
// real processes by this call.
func Main(m interface{ Run() int }) {
	inMain = true
	code := m.Run()
	if built != "" {
		os.RemoveAll(built)
	}
	os.Exit(code)
}
