package mutants

import (
	"bytes"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/bluekeyes/go-gitdiff/gitdiff"
)

// Filter returns the sites for which keep is true.
func Filter(sites []Site, keep func(Site) bool) []Site {
	return slices.DeleteFunc(slices.Clone(sites), func(s Site) bool { return !keep(s) })
}

// Named returns the sites that have one of the names. A name is a site's ID, a package, a package
// followed by "/...", a file, or FILE:LINE. A name without sites is an error.
func Named(sites []Site, names []string) ([]Site, error) {
	for _, name := range names {
		if !slices.ContainsFunc(sites, func(s Site) bool { return s.hasName(name) }) {
			return nil, fmt.Errorf("%q names no site; want an ID, a file, FILE:LINE or a package of: %s",
				name, strings.Join(instrumented, " "))
		}
	}
	return Filter(sites, func(s Site) bool { return slices.ContainsFunc(names, s.hasName) }), nil
}

func (s Site) hasName(name string) bool {
	name = strings.TrimSuffix(strings.TrimPrefix(name, "./"), "/")
	if parent, ok := strings.CutSuffix(name, "/..."); ok {
		return strings.HasPrefix(s.File, parent+"/")
	}
	return name == s.ID || name == s.Package || name == s.File || name == s.Position()
}

// Position returns FILE:LINE.
func (s Site) Position() string { return fmt.Sprintf("%s:%d", s.File, s.Line) }

// Changed returns the sites on lines that the working tree at root has added or changed since it
// diverged from a git revision. Untracked files count as added.
func Changed(sites []Site, root, revision string) ([]Site, error) {
	diff, err := git(root, "diff", "--unified=0", "--no-color", "--no-ext-diff", "--relative",
		"--src-prefix=a/", "--dst-prefix=b/", "--merge-base", "--end-of-options", revision, "--", "*.go")
	if err != nil {
		return nil, err
	}
	files, _, err := gitdiff.Parse(bytes.NewReader(diff))
	if err != nil {
		return nil, err
	}
	hunks := map[string][]*gitdiff.TextFragment{}
	for _, f := range files {
		hunks[f.NewName] = f.TextFragments
	}
	others, err := git(root, "ls-files", "--others", "--exclude-standard", "*.go")
	if err != nil {
		return nil, err
	}
	untracked := strings.Split(string(others), "\n")

	return Filter(sites, func(s Site) bool {
		overlaps := func(h *gitdiff.TextFragment) bool {
			first, last := int(h.NewPosition), int(h.NewPosition+h.NewLines-1)
			return max(first, s.Line) <= min(last, s.EndLine)
		}
		return slices.Contains(untracked, s.File) || slices.ContainsFunc(hunks[s.File], overlaps)
	}), nil
}

// ChangedFiles returns the Go files that the working tree at root has added, changed or removed
// since it diverged from a git revision, as paths within root. Untracked files count as added.
func ChangedFiles(root, revision string) ([]string, error) {
	tracked, err := git(root, "diff", "--name-only", "--no-renames", "-z", "--relative",
		"--merge-base", "--end-of-options", revision, "--", "*.go")
	if err != nil {
		return nil, err
	}
	others, err := git(root, "ls-files", "-z", "--others", "--exclude-standard", "*.go")
	if err != nil {
		return nil, err
	}
	isEnd := func(r rune) bool { return r == 0 }
	return strings.FieldsFunc(string(tracked)+string(others), isEnd), nil
}

func git(dir string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.Command("git", args...)
	cmd.Dir = dir
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("git %s: %w: %s", args[0], err, firstLine(stderr.String()))
	}
	return out, nil
}

// Sample returns n random sites, or all if there are fewer. A site's rank depends only on its key
// and the seed, so an edit elsewhere leaves most of a sample in place.
func Sample(sites []Site, n int, seed uint64) []Site {
	rank := map[string]string{}
	for _, s := range sites {
		rank[s.ID] = shortHash(fmt.Append(nil, seed, " ", s.Key))
	}
	sites = slices.Clone(sites)
	slices.SortFunc(sites, func(a, b Site) int { return strings.Compare(rank[a.ID], rank[b.ID]) })
	return sites[:min(n, len(sites))]
}
