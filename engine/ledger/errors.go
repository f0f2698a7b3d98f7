package ledger

// setError replaces the text of an entry's last failure. A dying entry always keeps its text, for
// the dead letter. Only a few others have theirs in the journal, and more in memory alone (L8).
func (l *Ledger) setError(e Entry, text string) {
	l.dropError(e.Offset)
	switch {
	case text == "":
	case e.Dying != 0 || len(l.errors) < l.capacity/8:
		l.errors[e.Offset] = text
	default:
		l.shared.set(e.Offset, text, l.capacity)
	}
}

func (l *Ledger) dropError(offset int64) {
	delete(l.errors, offset)
	l.shared.drop(offset)
}

// LastError returns the text of an open message's last failure, or "".
func (l *Ledger) LastError(offset int64) string {
	if t := l.shared.byOffset[offset]; t != nil {
		return t.text
	}
	return l.errors[offset]
}

// sharedErrors holds each of its texts once. An outage fails many messages, but in a few ways.
type sharedErrors struct {
	byOffset map[int64]*sharedText
	byText   map[string]*sharedText
}

type sharedText struct {
	text  string
	users int
}

// set gives a text to an offset that has none, if a ledger of that capacity has room. A new text
// has room of its own, so that a rare error shows amid a common one.
func (s *sharedErrors) set(offset int64, text string, capacity int) {
	t := s.byText[text]
	if t == nil && len(s.byText) >= capacity/8 || t != nil && len(s.byOffset) >= 4*capacity {
		return
	}
	if s.byText == nil {
		*s = sharedErrors{map[int64]*sharedText{}, map[string]*sharedText{}}
	}
	if t == nil {
		t = &sharedText{text: text}
		s.byText[text] = t
	}
	t.users++
	s.byOffset[offset] = t
}

func (s *sharedErrors) drop(offset int64) {
	t := s.byOffset[offset]
	if t == nil {
		return
	}
	delete(s.byOffset, offset)
	if t.users--; t.users == 0 {
		delete(s.byText, t.text)
	}
	if len(s.byOffset) == 0 {
		*s = sharedErrors{} // frees the maps
	}
}

func (s *sharedErrors) dropBelow(oldest int64) {
	for offset := range s.byOffset { // order-free: each is dropped on its own
		if offset < oldest {
			s.drop(offset)
		}
	}
}
