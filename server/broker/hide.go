package broker

import (
	"narad/engine"
	"narad/internal/metastore"
	"narad/internal/phrase"
	"narad/server/broker/auth"
)

// A user can read a topic without being allowed to read its parent, its children, its dead-letter
// topic or the sources of its dead letters. Their names are left out of a response's fields. A
// text has them as parts of a phrase, which only [Call.Say] and [Call.Explain] reveal.

// MaySee reports whether the user may learn the name of a topic or of a remote child.
func (c *Call) MaySee(name string) bool { return c.maySeeIn(c.b.state(), name) }

func (c *Call) maySeeIn(s *metastore.State, name string) bool {
	if c.mayIn(s, auth.Read, name) {
		return true
	}
	if _, local := s.Topic(name); local {
		return false
	}
	link, remote := s.RemoteChild(name)
	return remote && c.mayIn(s, auth.Manage, link.Parent) // the parent's owner may delete it
}

// HideTarget removes the name of a dead-letter topic that the user may not see.
func (c *Call) HideTarget(r metastore.Retry) metastore.Retry {
	if r.DeadLetterTopic != "" && !c.MaySee(r.DeadLetterTopic) {
		r.DeadLetterTopic = ""
	}
	return r
}

// HideSource returns d, or a copy of it without the name of the topic that it failed in, if the
// user may not see that.
func (c *Call) HideSource(d *engine.Delivery) *engine.Delivery {
	if d.DeadLetter == nil || c.MaySee(d.DeadLetter.Topic) {
		return d
	}
	hidden, letter := *d, *d.DeadLetter
	letter.Topic, hidden.DeadLetter = "", &letter
	return &hidden
}

// Say returns a text for the user, with the names that the user may see.
func (c *Call) Say(p phrase.Phrase) string { return p.Reveal(c.MaySee).String() }
