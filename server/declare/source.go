package declare

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"narad/engine"
	"narad/internal/metastore"
	"narad/internal/textfile"
	"narad/server/broker"
)

// A topic records which file has last named each of its settings, in [metastore.Marks.Declared].
// Only that file undoes the setting, so several files can share a cluster, and even a topic.

// Keys of the record, beside those of the settings.
const (
	keyTopic  = "name"  // the first file that has declared the topic, even without settings
	tagPrefix = "tags." // each tag is a setting of its own
)

// source identifies a file from one version to the next: a digest of its origin, a slash, and its
// name. The name is empty for a text without a path.
type source string

// sourceOf returns the source of a file that no topic knows yet. Two teams may each have a
// topics.yaml, so the user and the directory count too.
func sourceOf(user, path string, text [sha256.Size]byte) source {
	end := strings.LastIndexAny(path, `/\`) + 1
	origin := text
	if path != "" {
		origin = sha256.Sum256([]byte(user + "\x00" + path[:end]))
	}
	return source(fmt.Sprintf("%.6x/%.100s", origin[:], strings.ToValidUTF8(path[end:], "?")))
}

func (s source) name() string {
	_, name, _ := strings.Cut(string(s), "/")
	return name
}

// String returns the file's name for a message.
func (s source) String() string {
	if s.name() == "" {
		return textfile.Stdin
	}
	return strconv.Quote(s.name())
}

// sourceIn returns the source under which the topics know f. A file is applied from many checkouts,
// and by the nodes too. So unless they know it by its own path, it continues the file of the same
// name that has set the most in them.
func (f *File) sourceIn(c *broker.Call) source {
	own := sourceOf(c.User(), f.path, f.digest)
	counts := map[source]int{}
	for _, d := range f.topics {
		t, _ := c.Store().State().Topic(d.name)
		for _, by := range t.Declared.All {
			if source(by).name() == own.name() {
				counts[source(by)]++
			}
		}
	}
	if len(counts) == 0 || counts[own] > 0 {
		return own
	}
	return slices.MaxFunc(slices.Sorted(maps.Keys(counts)), func(a, b source) int {
		return cmp.Compare(counts[a], counts[b])
	})
}

// setBy returns the file that has last named a key of t, or "" if none has.
func setBy(t *metastore.Topic, key string) source {
	by, _ := t.Declared.Get(key)
	return source(by)
}

// keysIn returns the keys that d sets in t, which is zero for a new topic.
func (d *declaration) keysIn(t *metastore.Topic, from source) (keys []string) {
	for _, s := range d.settings {
		if !s.implied {
			keys = append(keys, s.recordKeys()...)
		}
	}
	// Fairness goes with the line that has implied it.
	if needsFair(d.spec(requestFor(d.settings))) && (!t.Fair || setBy(t, keyFair) == from) {
		keys = append(keys, keyFair)
	}
	if setBy(t, keyTopic) == "" {
		keys = append(keys, keyTopic)
	}
	return keys
}

// recordKeys returns the keys that stand for s in a record.
func (s setting) recordKeys() (keys []string) {
	if s.key != keyTags {
		return []string{s.key}
	}
	for _, name := range s.tags {
		keys = append(keys, tagPrefix+name)
	}
	return keys
}

func needsFair(spec engine.TopicSpec) bool {
	return spec.CheckImplied(engine.TopicPatch{Fair: new(false)}) != nil
}

// recordEdit returns what brings t's record up to date, or nil if nothing need or can be stored.
func (d *declaration) recordEdit(c *broker.Call, t *metastore.Topic) *engine.MapEdit {
	if c.Store().State().Knows(metastore.OldestPeerLevel) != nil { // the metastore would refuse it
		return nil
	}
	edit := &engine.MapEdit{Set: map[string]string{}}
	for _, key := range d.keys {
		if setBy(t, key) != d.source {
			edit.Set[key] = string(d.source)
		}
	}
	done := slices.Clone(d.forgotten)
	for _, s := range d.undone {
		done = append(done, s.recordKeys()...)
	}
	edit.Remove = slices.DeleteFunc(done, func(key string) bool { return setBy(t, key) == "" })
	if len(edit.Set)+len(edit.Remove) == 0 {
		return nil
	}
	return edit
}
