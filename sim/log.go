package sim

import (
	"fmt"

	"narad/env"
)

// Logging reports whether events are being logged or traced. Use it to guard Logf calls with
// expensive arguments.
func (w *World) Logging() bool { return w.options.Log != nil || w.options.Trace != nil }

// Logf writes a line to the event log, prefixed with the true time and the running task. It does
// nothing unless [World.Logging] is true.
func (w *World) Logf(format string, args ...any) {
	if tr := w.options.Trace; tr != nil && tr.Line != nil {
		tr.Line(Line{env.Instant(w.now), Task{w.current}, fmt.Sprintf(format, args...)})
	}
	if w.options.Log == nil {
		return
	}
	who := "-"
	if w.current != nil {
		who = w.current.String()
	}
	w.line = fmt.Appendf(w.line[:0], "%14.9f %-24s ", float64(w.now)/1e9, who)
	w.line = fmt.Appendf(w.line, format, args...)
	w.line = append(w.line, '\n')
	w.options.Log.Write(w.line)
}
