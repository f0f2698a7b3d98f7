package worker

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
)

// These match the parts of a command like "python3 -u job.py".
var (
	interpreters = regexp.MustCompile(`^(python|node|ruby|perl|php|lua|sh|bash|dash|zsh)[0-9.]*$`)
	simpleOption = regexp.MustCompile(`^-[BOeuwx]+$`)
	scriptName   = regexp.MustCompile(`^[\w./][\w./-]*\.(py|[cm]?js|ts|rb|pl|php|lua|sh)$`)
)

// checkCommand returns an error if args cannot be started, as far as it can tell without running
// them.
func checkCommand(args []string) error {
	path, err := exec.LookPath(args[0])
	if err == nil && runtime.GOOS != "windows" {
		err = checkExecutable(path)
	}
	if script := scriptOf(args); err == nil && script != "" {
		_, err = os.Stat(script)
	}
	if err != nil {
		return fmt.Errorf("cannot start the command: %w", err)
	}
	return nil
}

// scriptOf returns the file that args have an interpreter run, or "" if that is not certain.
func scriptOf(args []string) string {
	rest := args[1:]
	for len(rest) > 0 && simpleOption.MatchString(rest[0]) {
		rest = rest[1:]
	}
	isInterpreter := interpreters.MatchString(filepath.Base(args[0]))
	if isInterpreter && len(rest) > 0 && scriptName.MatchString(rest[0]) {
		return rest[0]
	}
	return ""
}

// checkExecutable checks that a file is a binary, or a script whose interpreter exists.
func checkExecutable(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return nil // a binary need not be readable
	}
	defer f.Close()
	head, err := io.ReadAll(io.LimitReader(f, 512))
	if err != nil {
		return err
	}

	line, _, _ := strings.Cut(string(head), "\n")
	line, isScript := strings.CutPrefix(line, "#!")
	// As for the kernel, the carriage return of a file from Windows is part of the name.
	words := strings.FieldsFunc(line, func(r rune) bool { return r == ' ' || r == '\t' })
	switch {
	case !isScript && bytes.IndexByte(head, 0) >= 0:
		return nil
	case !isScript || len(words) == 0:
		return fmt.Errorf("%s is no binary, and does not begin with a line like #!/bin/sh", path)
	}
	interpreter := words[0]
	if filepath.Base(interpreter) == "env" && len(words) == 2 && !strings.HasPrefix(words[1], "-") {
		interpreter = words[1]
	}
	if _, err := exec.LookPath(interpreter); err != nil {
		return fmt.Errorf("the interpreter of %s: %w", path, err)
	}
	return nil
}
