package broker

import (
	"errors"
	"regexp"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker/auth"
)

// A user can read a topic without being allowed to read its parent, its children, its dead-letter
// topic or the sources of its dead letters. Their names are left out of responses.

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

var topicWord = regexp.MustCompile(`[A-Za-z0-9._-]+`)

// hideNames replaces the names that the user may not see in the text of err. Lower layers know
// nothing of grants, and name the topics that are linked to the request's topics.
func (c *Call) hideNames(text string, err error, topic string) string {
	if !c.b.Secured() {
		return text
	}
	s := c.b.state()

	// Only related names are replaced. Any other word that happens to be a topic's name would
	// reveal, by being replaced, that the topic exists.
	related := map[string]bool{}
	if clash, ok := errors.AsType[*metastore.CaseClashError](err); ok {
		related[clash.Existing] = true
	}
	for _, name := range append(c.named, topic) {
		related[s.Parent(name)] = true
		if link, ok := s.RemoteChild(name); ok {
			related[link.Parent] = true
		}
		for _, link := range s.Children(name) {
			related[link.Child] = true
		}
	}

	return topicWord.ReplaceAllStringFunc(text, func(word string) string {
		if related[word] && !c.maySeeIn(s, word) {
			return "(hidden)"
		}
		return word
	})
}
