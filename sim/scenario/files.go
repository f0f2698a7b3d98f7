package scenario

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"narad/sim/internal/spell"
)

// tempSuffix marks a file that is being written, and will replace the one without the suffix.
const tempSuffix = ".tmp"

// MatchesFile reports whether a pattern matches some consecutive elements of a path. A temporary
// file also goes by the name that it is about to get: some files are never written in any other
// way.
func MatchesFile(pattern, file string) bool {
	return matchesElements(pattern, file, func(pattern, name string) bool {
		asIs, _ := path.Match(pattern, name)
		renamed, _ := path.Match(pattern, strings.TrimSuffix(name, tempSuffix))
		return asIs || renamed
	})
}

func matchesElements(pattern, file string, match func(pattern, name string) bool) bool {
	want := strings.Split(pattern, "/")
	for names := strings.Split(file, "/"); len(names) >= len(want); names = names[1:] {
		if slices.EqualFunc(want, names[:len(want)], match) {
			return true
		}
	}
	return false
}

// layout returns the paths that a node's files can have, with # for a number or an ID.
// TestEveryFileCanBeNamed compares it with what nodes write.
func (s *Scenario) layout() (paths []string) {
	add := func(dir, names string) {
		for name := range strings.FieldsSeq(names) {
			paths = append(paths, path.Join("data", dir, name))
		}
	}
	const (
		wal       = "#.wal next-segment.prep checkpoint names"
		partition = "#.log #.idx active.idx bounds consumer.ahead consumer.offset ledger ledger.end ledger-#.run " +
			"fanout.cursors leader.clock filling manifest reproduced #.log.partial ledger-#.run.partial"
		copies = "p# p#.filling p#.incoming-# p#.old-# p#.spare-# p#.aside-#"
	)
	add("", "clean clock lock reserve scrub ingress/slow-appends")
	add("ingress/produce", wal)
	add("ingress/parked/unreadable", wal)
	if s.Nodes == 1 {
		add("metastore", "topics.journal topics.snapshot")
	} else {
		add("", "owned/# group-#-#-#.lost")
		add("groups", wal+" progress")
		add("groups.lost", wal+" progress")
	}
	for _, t := range s.Topics {
		address := t.Topic + ".#.p#"
		add("ingress/detours", address+".to#")
		add("ingress/parked/"+address, wal)
		add("ingress/parked/"+address+".dedup", wal)
		for _, suffix := range []string{"", ".next-#", ".stale-#", ".kept-#"} {
			dir := "topics/" + t.Topic + suffix
			add(dir, "incarnation removal-# p#.used")
			for name := range strings.FieldsSeq(copies) {
				add(dir+"/"+name, partition)
			}
		}
	}
	return paths
}

var characterClass = regexp.MustCompile(`\[[^]]*]|\\.`)

// checkFile refuses a pattern that no file of a node can ever match.
func (s *Scenario) checkFile(pattern string) error {
	if pattern == "" {
		return nil
	}
	simple, layout := characterClass.ReplaceAllString(pattern, "?"), s.layout()
	match := func(pattern, form string) bool {
		return canMatch(pattern, form) || canMatch(pattern, form+tempSuffix)
	}
	if slices.ContainsFunc(layout, func(file string) bool { return matchesElements(simple, file, match) }) {
		return nil
	}
	if s.Nodes > 1 && metadataFile.MatchString(pattern) {
		return errors.New("a simulated cluster keeps its metadata in a model, which has no files; " +
			"use revert-metadata, lag or lose-disk")
	}
	var names []string
	for _, file := range layout {
		names = append(names, strings.Split(strings.ReplaceAll(file, "#", "*"), "/")...)
	}
	return fmt.Errorf("no file of a node can have this name: %w", spell.Check("file", pattern, names))
}

var metadataFile = regexp.MustCompile(`meta|raft|snapshot|journal|\.db`)

// canMatch reports whether a pattern with * and ? matches some name of the given form, in which #
// stands for one or more hexadecimal digits.
func canMatch(pattern, form string) bool {
	switch {
	case pattern == "" || form == "":
		return form == "" && strings.Trim(pattern, "*") == ""
	case pattern[0] == '*':
		return canMatch(strings.TrimLeft(pattern, "*"), form) || canMatch(pattern, form[1:])
	case form[0] == '#':
		isDigit := strings.Contains("?0123456789abcdef", pattern[:1])
		return isDigit && (canMatch(pattern[1:], form[1:]) || canMatch(pattern[1:], form))
	}
	return (pattern[0] == '?' || pattern[0] == form[0]) && canMatch(pattern[1:], form[1:])
}

// checkFiles checks a step's patterns. They may name a topic that a later line creates.
func (s *Scenario) checkFiles(st *Step) error {
	err := errors.Join(s.checkFile(st.Calls.File), s.checkFile(st.Damage.File))
	if err == nil && st.Aim != nil {
		return s.checkFile(st.Aim.Calls.File)
	}
	return err
}

// parseFile checks the syntax of a pattern.
func parseFile(arg string) (pattern string, err error) {
	if pattern = strings.Trim(arg, "/"); pattern == "" {
		return "", errors.New("the file's name is empty")
	}
	_, err = path.Match(pattern, "")
	return pattern, err
}
