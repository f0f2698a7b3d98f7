package mutants

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// ReasonsFile records why some mutants need not be caught. It is relative to the module root.
const ReasonsFile = "sim/mutants/reasons.txt"

// Reason excuses the mutant of one site, or says why that is still open.
type Reason struct {
	Text string // "equivalent: why", "defensive: TEST why" or "open: why"

	key  string
	test string // of a defensive site
	line int
}

func (r Reason) isOpen() bool { return strings.HasPrefix(r.Text, "open:") }

var reasonLine = regexp.MustCompile(`^(?:equivalent:|open:|defensive: ((?:Test|Fuzz)\w+)) \S`)

// Reasons returns the recorded reasons by key. It leaves out, and describes in stale, those whose
// site or test no longer exists.
func (s *Source) Reasons() (valid map[string]Reason, stale []string, err error) {
	text, err := os.ReadFile(filepath.Join(s.Root, ReasonsFile))
	if err != nil {
		return nil, nil, err
	}
	all, err := parseReasons(string(text))
	if err != nil {
		return nil, nil, err
	}
	packageOf := map[string]string{}
	for _, site := range s.Sites {
		packageOf[site.Key] = site.Package
	}
	valid = map[string]Reason{}
	for _, r := range all {
		switch pkg, exists := packageOf[r.key]; {
		case !exists:
			stale = append(stale, r.stale("no site has this key"))
		case r.test != "" && !hasTest(filepath.Join(s.Root, pkg), r.test):
			stale = append(stale, r.stale(pkg+" has no "+r.test))
		default:
			valid[r.key] = r
		}
	}
	return valid, stale, nil
}

func (r Reason) stale(why string) string {
	return fmt.Sprintf("%s:%d: %s: %s", ReasonsFile, r.line, why, r.key)
}

func parseReasons(text string) (all []Reason, err error) {
	var keys []Reason // waiting for their reason
	seen := map[string]bool{}
	for i, line := range strings.Split(text, "\n") {
		content := strings.TrimSpace(line)
		switch {
		case content == "" || content[0] == '#':
		case seen[content]:
			return nil, fmt.Errorf("%s:%d: the key is listed twice", ReasonsFile, i+1)
		case line[0] != ' ' && line[0] != '\t':
			seen[content] = true
			keys = append(keys, Reason{key: content, line: i + 1})
		default:
			match := reasonLine.FindStringSubmatch(content)
			if match == nil || len(keys) == 0 {
				return nil, fmt.Errorf(
					`%s:%d: want "equivalent: why", "defensive: TEST why" or "open: why" after a key`,
					ReasonsFile, i+1)
			}
			for _, r := range keys {
				r.Text, r.test = content, match[1]
				all = append(all, r)
			}
			keys = nil
		}
	}
	if len(keys) > 0 {
		return nil, fmt.Errorf("%s:%d: the key has no reason", ReasonsFile, keys[0].line)
	}
	return all, nil
}

func hasTest(dir, name string) bool {
	files, _ := filepath.Glob(filepath.Join(dir, "*_test.go"))
	for _, file := range files {
		text, _ := os.ReadFile(file)
		if bytes.Contains(text, []byte("\nfunc "+name+"(")) {
			return true
		}
	}
	return false
}
