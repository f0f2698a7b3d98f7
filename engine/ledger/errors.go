package ledger

// setError replaces the text of an entry's last failure. A dying entry always keeps its text in the
// journal, because the dead letter needs it. Other entries do so only while there are few texts.
// Beyond that their texts are kept in memory only, as far as there is room (L8).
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

// sharedErrors holds the error texts that are not journaled. It stores each distinct text once,
// because an outage fails many messages with only a few different texts.
type sharedErrors struct {
	byOffset map[int64]*sharedText
	byText   map[string]*sharedText
}

type sharedText struct {
	text  string
	users int
}

// set gives a text to an offset that has none, if a ledger of the given capacity has room. The
// limit on offsets does not apply to a text that is new, so that a rare error is still visible
// while a common one has used up that limit.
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
