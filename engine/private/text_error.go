package private

// WithText returns an error that wraps kind, but has its own text, such as that of a peer's reply.
func WithText(text string, kind error) error { return &textError{text, kind} }

type textError struct {
	text string
	kind error
}

func (e *textError) Error() string { return e.text }
func (e *textError) Unwrap() error { return e.kind }
