package topicdir

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"narad/engine/event"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/record"
	"narad/wal"
)

// Addressed reports whether accepted messages may still be on their way to an incarnation.
type Addressed func(base.Incarnation) bool

// Nobody is for a directory whose incarnation has no messages, or is known to be gone.
func Nobody(base.Incarnation) bool { return false }

func anyone(base.Incarnation) bool { return true }

// AddressedIn asks an ingress log. It reads the undispatched messages once, at the first question.
func AddressedIn(log *wal.Log) Addressed {
	var topics map[base.Incarnation]string
	var err error
	return func(id base.Incarnation) bool {
		if topics == nil {
			topics, err = Addressees(log)
		}
		return topics[id] != "" || err != nil // the unread rest may be for anybody
	}
}

// Addressees returns the incarnations for which an ingress log has undispatched messages, with the
// names of their topics. After an error the result is incomplete.
func Addressees(log *wal.Log) (map[base.Incarnation]string, error) {
	topics := map[base.Incarnation]string{}
	from, _ := log.Checkpoint()
	r := log.NewReader(from)
	defer r.Close()
	for {
		_, payload, ok, err := r.Next()
		if err != nil || !ok {
			return topics, err
		}
		if p, err := record.ParseProduce(payload); err == nil {
			topics[p.Incarnation] = p.Topic
		}
	}
}

// directories lists the directories in topics/ that an engine can have made.
func (t *Tree) directories() (names []string, err error) {
	err = t.in(Name, func(topics vfs.Dir) error {
		entries, err := topics.List()
		for _, entry := range entries {
			if entry.Dir && isOurs(entry.Name) {
				names = append(names, entry.Name)
			}
		}
		return err
	})
	return names, err
}

// strangers lists the directories in topics/ that belong to no topic.
func (t *Tree) strangers() ([]string, error) {
	names, err := t.directories()
	return slices.DeleteFunc(names, t.opts.Taken), err
}

// Clear removes or keeps, at the start, the directories that belong to no topic. The cleaner
// repeats failed attempts. None of these directories is ever served.
func (t *Tree) Clear(addressed Addressed) error {
	names, err := t.strangers()
	if err != nil {
		return err
	}
	for _, name := range names {
		r, err := t.examine(name)
		switch {
		case err == nil && r.foreign:
			continue
		case errors.Is(err, fs.ErrPermission): // only the operator can change that
			t.postpone(name, addressed)
			t.opts.Emit(event.TidyFailed{Name: name, Err: err})
			continue
		case err == nil && r.decided && staleName.MatchString(name):
			t.RemoveLater(name)
			continue
		}
		t.postpone(name, addressed)
		if err := t.Tidy(name, addressed); err != nil {
			t.opts.Emit(event.TidyFailed{Name: name, Err: err})
			t.TidyLater(name)
		}
	}
	t.findExtraPartitions()
	return nil
}

// RefuseStrangers returns an error if there are directories of topics but no metastore. A new
// metastore would know none of them.
func (t *Tree) RefuseStrangers(metastoreDir string) error {
	names, err := t.strangers()
	for _, name := range names {
		r, err := t.examine(name)
		if err != nil {
			return err
		}
		if r.made {
			return &CorruptError{File: metastoreDir, Cause: fmt.Errorf("there is no metastore, but topics/%s exists: restore both from one snapshot", name)}
		}
	}
	return err
}
