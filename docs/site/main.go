// Command site builds the documentation into bin/_site/html with mdBook, and checks its links. Run
// it as "make docs".
//
// The pages are written to be read in the repository, and the site keeps their paths. Its
// navigation follows docs/README.md, so a new page needs only its line there.
package main

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// workDir receives mdBook's input in src, and its output in html. The underscore hides the Go
// files that are copied there from "go build ./...".
const workDir = "bin/_site"

func main() {
	sourceURL := flag.String("source", "", "URL under which the repository's files can be browsed")
	flag.Parse()
	if err := build(*sourceURL); err != nil {
		fmt.Fprintln(os.Stderr, "site:", err)
		os.Exit(1)
	}
	fmt.Printf("open %s/html/index.html\n", workDir)
}

func build(sourceURL string) error {
	files, err := collect(os.DirFS("."), sourceURL)
	if err != nil {
		return err
	}
	if err := os.RemoveAll(workDir); err != nil {
		return err
	}
	if err := os.CopyFS(workDir, os.DirFS("docs/site/book")); err != nil {
		return err
	}
	for name, content := range files {
		name = filepath.Join(workDir, "src", name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(name, content, 0o644); err != nil {
			return err
		}
	}
	if err := runMdBook(); err != nil {
		return err
	}

	broken, err := brokenLinks(os.DirFS(workDir + "/html"))
	if err == nil && len(broken) > 0 {
		return fmt.Errorf("broken links:\n%s", strings.Join(broken, "\n"))
	}
	return err
}

// runMdBook also fails after a warning. The usual one is about text in angle brackets, which
// browsers take for a tag and do not show.
func runMdBook() error {
	out, err := exec.Command("mdbook", "build", workDir).CombinedOutput()
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return errors.New("mdBook 0.5 is not installed; see CONTRIBUTING.md")
	case err != nil:
		return fmt.Errorf("mdbook: %w\n%s", err, out)
	case bytes.Contains(out, []byte("WARN")):
		return fmt.Errorf("mdbook has warnings:\n%s", out)
	}
	return nil
}
