package engine

import (
	"errors"
	"io/fs"
	"maps"
	"slices"

	"narad/engine/event"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/topicdir"
)

// A replicated metastore may lose its leader in the middle of a change. Then the outcome is
// unknown: the change was made or not. The engine continues with the state before the change. It
// asks the metastore for the outcome in the background, and also before it changes any topic again,
// and then follows the metastore. Until then it leaves the directory alone that the change would
// need.

// pendingChange is a change whose outcome is unknown.
type pendingChange struct {
	id   base.Incarnation // the incarnation that exists, or would exist after the change
	made string           // the directory in topics/ that was made for the change; empty for none
}

// failed handles the error of the metastore for a change of a topic, and returns the error for the
// caller. It notes a change whose outcome is unknown, or removes the directory that was made for a
// change that was not made. It needs e.changing.
func (e *Engine) failed(doing, name string, d pendingChange, err error) error {
	switch {
	case errors.Is(err, metastore.ErrUncertain):
		e.pending[name] = d
		e.follower.loop.Wake()
	case errors.Is(err, metastore.ErrFailed): // the next start shows the outcome
		if e.failure == nil {
			e.failure = metaError(doing, name, err)
		}
	case errors.Is(err, metastore.ErrClosed):
	default:
		e.abandon(name, d.made)
	}
	return metaError(doing, name, err)
}

// undecided reports whether a change with an unknown outcome may concern a name. It needs
// e.changing.
func (e *Engine) undecided(name string) bool {
	_, pending := e.pending[name]
	return pending || e.failure != nil
}

// abandon sets a directory aside that was made for an incarnation which does not exist. It needs
// e.changing.
func (e *Engine) abandon(name, made string) {
	if made == "" {
		return
	}
	id, err := e.dirs.IncarnationAt(made)
	if errors.Is(err, fs.ErrNotExist) {
		return // it was moved to its place
	}
	if t, terr := e.topic(name); terr == nil && (t.info.ID == id || made == name) {
		return
	}
	if err == nil {
		err = e.dirs.Tidy(made, topicdir.Nobody)
	}
	if err != nil {
		e.emit(event.TidyFailed{Name: made, Err: err})
		e.dirs.TidyLater(made)
	}
}

// resolve finds the outcome of all changes whose outcome is unknown. After an error some are still
// unknown. It needs e.changing.
//
// A metastore that has failed takes no change until the next start. The start may show the change
// at which the metastore failed, so the directory that was made for the change must keep its place.
func (e *Engine) resolve() error {
	e.space.MakeRoom()
	if e.failure != nil {
		return e.failure
	}
	for _, name := range slices.Sorted(maps.Keys(e.pending)) {
		d := e.pending[name]
		// When the leader answers, it has applied all earlier proposals, and this replica shows
		// them.
		_, err := e.meta.Update(name, d.id, func(*Topic) error { return nil })
		if err != nil && !errors.Is(err, metastore.ErrNotFound) {
			return metaError("look for", name, err)
		}
		if err := e.follow(e.meta.State(), name); err != nil {
			return err
		}
		e.abandon(name, d.made)
		delete(e.pending, name)
	}
	return nil
}
