package server

import (
	"errors"
	"regexp"
	"slices"

	"narad/internal/metastore"
)

// A user can read a topic without being allowed to read its parent, its children or its dead-letter
// topic. Their names are left out of responses.

// maySee reports whether the user may learn the name of a topic or of a remote child.
func (x *exchange) maySee(s *metastore.State, topic string) bool {
	if x.mayIn(s, ActionRead, topic) {
		return true
	}
	_, local := s.Topic(topic)
	if local {
		return false
	}
	link, remote := s.RemoteChild(topic)
	return remote && x.mayIn(s, ActionManage, link.Parent) // the parent's owner may delete it
}

// hideLinks removes the names that the user may not see.
func (x *exchange) hideLinks(b linksBody) linksBody {
	s := x.s.users().State()
	if b.Parent != "" && !x.maySee(s, b.Parent) {
		b.Parent = ""
	}
	b.Children = slices.DeleteFunc(b.Children, func(child string) bool { return !x.maySee(s, child) })
	return b
}

// hideTarget removes the name of a dead-letter topic that the user may not see.
func (x *exchange) hideTarget(r metastore.Retry) metastore.Retry {
	if r.DeadLetterTopic != "" && !x.maySee(x.s.users().State(), r.DeadLetterTopic) {
		r.DeadLetterTopic = ""
	}
	return r
}

var topicWord = regexp.MustCompile(`[A-Za-z0-9._-]+`)

// hideNames replaces the names that the user may not see in the text of a conflict. Lower layers
// know nothing of grants, and name the topics that are linked to those of the request.
func (x *exchange) hideNames(text string, err error) string {
	if x.s.opts.Auth == nil {
		return text
	}
	s, related := x.s.users().State(), map[string]bool{}
	if clash, ok := errors.AsType[*metastore.CaseClashError](err); ok {
		related[clash.Existing] = true
	}
	for _, name := range append(x.named, x.topic) {
		related[s.Parent(name)] = true
		if link, ok := s.RemoteChild(name); ok {
			related[link.Parent] = true
		}
		for _, l := range s.Children(name) {
			related[l.Child] = true
		}
	}
	return topicWord.ReplaceAllStringFunc(text, func(word string) string {
		if related[word] && !x.maySee(s, word) {
			return "(hidden)"
		}
		return word
	})
}
