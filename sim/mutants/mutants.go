package mutants

import (
	"bytes"
	"embed"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bluekeyes/go-gitdiff/gitdiff"
)

// Dir is the directory of the catalogue, relative to the module root.
const Dir = "sim/mutants/testdata"

//go:embed testdata
var patches embed.FS

// Mutant is one bug, with the patch that plants it.
type Mutant struct {
	Name    string   // name of the patch file, without its extension
	Title   string   // the bug
	Symptom string   // the observable effect
	Rule    string   // the requirements that the bug breaks
	Expect  []string // the checks that may catch the bug, the likeliest first
	Package string   // the package of Tests; empty: the simulator finds the bug
	Tests   []string
	// Profile is the profile that exposes the bug soonest. Empty means the default.
	Profile string
	// Undetected marks a bug that no check catches yet. Runs skip it by default.
	Undetected bool

	text, header  string // the patch file, and its part before the diff
	files         []*gitdiff.File
	sharedOverlay string // set by Combine
}

// Load reads all mutants, sorted by name.
func Load() ([]Mutant, error) {
	catalogue, err := fs.Sub(patches, path.Base(Dir))
	if err != nil {
		return nil, err
	}
	var all []Mutant
	err = Walk(catalogue, func(_ string, m Mutant) error {
		all = append(all, m)
		return nil
	})
	slices.SortFunc(all, func(a, b Mutant) int { return strings.Compare(a.Name, b.Name) })
	return all, err
}

// Walk calls visit for each patch file in a catalogue, and stops at the first error.
func Walk(catalogue fs.FS, visit func(file string, m Mutant) error) error {
	return fs.WalkDir(catalogue, ".", func(file string, _ fs.DirEntry, err error) error {
		name, isPatch := strings.CutSuffix(path.Base(file), ".patch")
		if err != nil || !isPatch {
			return err
		}
		text, err := fs.ReadFile(catalogue, file)
		if err != nil {
			return err
		}
		m, err := Parse(name, text)
		if err != nil {
			return err
		}
		return visit(file, m)
	})
}

// Parse reads a mutant from the text of its patch.
func Parse(name string, text []byte) (Mutant, error) {
	m := Mutant{Name: name}
	files, header, err := gitdiff.Parse(bytes.NewReader(text))
	if err != nil {
		return m, fmt.Errorf("mutants: %s: %w", name, err)
	}
	m.text = string(text)
	m.header = header
	m.files = files

	for line := range strings.Lines(header) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		switch key {
		case "mutant":
			m.Title = value
		case "symptom":
			m.Symptom = value
		case "rule":
			m.Rule = value
		case "expect":
			m.Expect = strings.Fields(value)
			m.Undetected = value == "undetected"
		case "profile":
			m.Profile = value
		case "test":
			if m.Package, m.Tests, err = parseTests(value); err != nil {
				return m, fmt.Errorf("mutants: %s: %w", name, err)
			}
		case "":
		default:
			return m, fmt.Errorf("mutants: %s: unknown header line %q", name, strings.TrimSpace(line))
		}
	}

	described := m.Title != "" && m.Symptom != "" && m.Rule != ""
	namesCatcher := len(m.Expect) > 0 || len(m.Tests) > 0
	if !described || !namesCatcher || len(files) == 0 {
		return m, fmt.Errorf("mutants: %s: the header needs mutant, symptom, rule, and expect or test; a patch must follow it", name)
	}
	return m, nil
}

// String returns the text of the patch file.
func (m Mutant) String() string { return m.text }

// Path returns where the patch belongs in the catalogue: under the package that it changes first.
func (m Mutant) Path() string { return path.Join(path.Dir(m.files[0].NewName), m.Name+".patch") }

// Files returns the source files that the mutant changes, relative to the module root.
func (m Mutant) Files() (names []string) {
	for _, f := range m.files {
		names = append(names, f.NewName)
	}
	return names
}

// Mutated returns the changed contents of the files, by name.
func (m Mutant) Mutated(root string) (map[string][]byte, error) {
	changed := map[string][]byte{}
	for _, f := range m.files {
		source, err := os.ReadFile(filepath.Join(root, f.OldName))
		if err != nil {
			return nil, fmt.Errorf("mutants: %s: %w", m.Name, err)
		}
		for _, fragment := range f.TextFragments {
			if source, err = apply(source, fragment); err != nil {
				return nil, fmt.Errorf("mutants: %s is stale: %s: %w", m.Name, f.OldName, err)
			}
		}
		changed[f.OldName] = source
	}
	return changed, nil
}

// apply replaces a fragment's old lines with its new ones. The old lines may have moved, but must
// occur in the source exactly once.
func apply(source []byte, f *gitdiff.TextFragment) ([]byte, error) {
	before, after := sides(f.Lines)
	if n := bytes.Count(source, before); n != 1 {
		return nil, fmt.Errorf("the hunk at line %d matches %d places; run `make refresh-mutants`", f.OldPosition, n)
	}
	return bytes.Replace(source, before, after, 1), nil
}

// sides returns the text of diff lines before and after the change.
func sides(lines []gitdiff.Line) (before, after []byte) {
	for _, line := range lines {
		if line.Old() {
			before = append(before, line.Line...)
		}
		if line.New() {
			after = append(after, line.Line...)
		}
	}
	return before, after
}

// Overlay writes the changed files and an overlay file for "go build -overlay" into dir, and
// returns the overlay file's path. root is the module root.
func (m Mutant) Overlay(root, dir string) (string, error) {
	changed, err := m.Mutated(root)
	if err != nil {
		return "", err
	}
	return writeOverlay(root, dir, changed)
}

// writeOverlay is [Mutant.Overlay] for any changed files.
func writeOverlay(root, dir string, changed map[string][]byte) (string, error) {
	replace := map[string]string{}
	for name, text := range changed { // order-free: builds a map
		copyName := filepath.Join(dir, strings.ReplaceAll(name, "/", "_"))
		if err := os.WriteFile(copyName, text, 0o600); err != nil {
			return "", err
		}
		replace[filepath.Join(root, name)] = copyName
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	file := filepath.Join(dir, "overlay.json")
	return file, os.WriteFile(file, overlay, 0o600)
}

// Compile builds the packages that the mutant changes, and returns the compiler's errors.
func (m Mutant) Compile(root string) error {
	var packages []string
	for _, name := range m.Files() {
		packages = append(packages, "./"+path.Dir(name))
	}
	return m.withOverlay(root, func(overlay string) error {
		return m.build(root, overlay, append([]string{"-o", os.DevNull}, packages...)...)
	})
}

// withOverlay calls use with an overlay file in a temporary directory.
func (m Mutant) withOverlay(root string, use func(overlay string) error) error {
	if m.sharedOverlay != "" {
		return use(m.sharedOverlay)
	}
	dir, err := os.MkdirTemp("", "narad-mutant-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	overlay, err := m.Overlay(root, dir)
	if err != nil {
		return err
	}
	return use(overlay)
}

// command runs a binary that was built with the mutant's overlay.
func (m Mutant) command(binary string, args ...string) *exec.Cmd {
	cmd := exec.Command(binary, args...)
	cmd.Env = append(os.Environ(), switchVariable+"="+m.Name)
	return cmd
}

// rebuilt matches the packages that nearly every patch makes the compiler build again. Without
// inlining or threads that takes 30 % less CPU time, and seeds run about as fast.
var rebuilt = []string{
	"engine/...", "cluster/...", "sim/check", "sim/workload", "sim/campaign", "sim/report",
	"cmd/...",
}

// build runs "go build" with an overlay. The error includes the compiler's output.
func (m Mutant) build(root, overlay string, args ...string) error {
	for _, pattern := range rebuilt {
		args = slices.Insert(args, 0, "-gcflags=narad/"+pattern+"=-dwarf=false -l -c=1")
	}
	if out, err := goCommand(root, "build", overlay, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("mutants: %s does not build: %w\n%s", m.Name, err, out)
	}
	return nil
}
