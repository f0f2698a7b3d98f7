package scenario

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"narad/sim/internal/spell"
)

// Setting is a value for a flag of one word, such as --commit-interval of storage. The zero value
// is no setting.
type Setting struct{ Word, Flag, Value string }

// variableWords are the words whose flags a Setting can name.
var variableWords = []string{"storage", "disk", "topic", "load"}

// ParseSettings parses NAME=VALUE,VALUE..., and returns a Setting for each value. NAME is a flag,
// which needs its word, as in load.rate, if several words have it.
func ParseSettings(arg string) (list []Setting, _ error) {
	name, values, _ := strings.Cut(strings.TrimLeft(arg, "-"), "=")
	if values == "" {
		return nil, errors.New("give a setting and its values, such as commit-interval=100ms,1s")
	}
	named, known := settingsNamed(name)
	if len(named) == 0 {
		return nil, fmt.Errorf("%w (a setting is a flag of storage, disk, topic or load)",
			spell.Check("setting", name, known))
	}
	if len(named) > 1 {
		return nil, fmt.Errorf("say which %s: %s.%[1]s or %[3]s.%[1]s", name, named[0].Word, named[1].Word)
	}
	for value := range strings.SplitSeq(values, ",") {
		s := named[0]
		if s.Value = value; slices.Contains(list, s) {
			return nil, fmt.Errorf("%s is given twice", value)
		}
		list = append(list, s)
	}
	return list, nil
}

// settingsNamed returns the settings that a name can mean, and the names of all flags.
func settingsNamed(name string) (named []Setting, known []string) {
	for _, w := range words {
		if !slices.Contains(variableWords, w.name) {
			continue
		}
		w.flagSet(newParser(""), &Step{}).VisitAll(func(f *pflag.Flag) {
			if known = append(known, f.Name); name == f.Name || name == w.name+"."+f.Name {
				named = append(named, Setting{Word: w.name, Flag: f.Name})
			}
		})
	}
	return named, known
}

// String returns the shortest form that [ParseSettings] accepts, or "" for the zero value.
func (s Setting) String() string {
	switch named, _ := settingsNamed(s.Flag); len(named) {
	case 0:
		return ""
	case 1:
		return s.Flag + "=" + s.Value
	}
	return s.Word + "." + s.Flag + "=" + s.Value
}

// beginOverride applies a setting of the whole file, which need not have a line for it.
func (p *parser) beginOverride(s Setting) error {
	p.override = s
	if w, err := lookUp(s.Word); err != nil || w.kind != setting {
		return nil
	}
	return p.line(&Step{}, s.Word)
}

// checkOverride refuses a setting that has changed no line.
func (p *parser) checkOverride() error {
	if w, err := lookUp(p.override.Word); err == nil && w.kind != setting && !p.Has(w.name) {
		return fmt.Errorf("%s has no line %q", p.File, w.name)
	}
	return nil
}
