package metrics

import (
	"bufio"
	"bytes"
	"math"
	"slices"
	"strconv"
	"strings"
)

// textWriter writes wide families in the text formats, without allocating for a series.
type textWriter struct {
	out         *bufio.Writer
	openMetrics bool
	err         error // of the first write that failed

	family *wideFamily
	order  []int    // indexes of the family's labels, sorted by name as the registry does
	begun  bool     // the family's comments are written
	values []string // of the labels of the current row
	line   []byte
}

// write writes a family, unless it has no series.
func (w *textWriter) write(f *wideFamily, s *snapshot) error {
	w.family, w.begun, w.order = f, false, w.order[:0]
	for _, label := range slices.Sorted(slices.Values(f.labels)) {
		w.order = append(w.order, slices.Index(f.labels, label))
	}
	f.collect(w, s)
	return w.err
}

// row sets the first label values of the series that follow.
func (w *textWriter) row(values ...string) { w.values = append(w.values[:0], values...) }

// count writes a counter's series. labels are the values that follow those of the row.
func (w *textWriter) count(n uint64, labels ...string) { w.gauge(float64(n), labels...) }

// gauge is like count.
func (w *textWriter) gauge(value float64, labels ...string) {
	w.beginLine("", labels)
	w.endLine(value)
}

// unlessZero is like count and gauge, for a series that is absent in place of 0.
func (w *textWriter) unlessZero(value float64, labels ...string) {
	if value != 0 {
		w.gauge(value, labels...)
	}
}

// histogram is like count. It writes nothing for an empty histogram.
func (w *textWriter) histogram(h *hist, labels ...string) {
	if h.empty() {
		return
	}
	var n uint64
	for i := range h.counts {
		n += h.counts[i].Load()
		w.beginLine("_bucket", labels)
		w.line = append(w.line, `,le="`...)
		if i < len(h.bounds) {
			w.appendBound(h.bounds[i])
		} else {
			w.line = append(w.line, "+Inf"...)
		}
		w.line = append(w.line, '"')
		w.endLine(float64(n))
	}
	w.beginLine("_sum", labels)
	w.endLine(h.total())
	w.beginLine("_count", labels)
	w.endLine(float64(n))
}

// appendBound spells a bucket's bound as the registry does, since it is part of a series' identity.
func (w *textWriter) appendBound(bound float64) {
	start := len(w.line)
	w.line = strconv.AppendFloat(w.line, bound, 'g', -1, 64)
	if w.openMetrics && !bytes.ContainsAny(w.line[start:], "e.") {
		w.line = append(w.line, ".0"...)
	}
}

var labelEscaper = strings.NewReplacer(`\`, `\\`, "\n", `\n`, `"`, `\"`)

// beginLine starts a series, up to the brace that closes its labels.
func (w *textWriter) beginLine(suffix string, labels []string) {
	if !w.begun {
		w.begun = true
		w.writeComments()
	}
	line := append(append(w.line[:0], w.family.name...), suffix...)
	separator := byte('{')
	for _, i := range w.order {
		var value string
		if i < len(w.values) {
			value = w.values[i]
		} else {
			value = labels[i-len(w.values)]
		}
		line = append(append(line, separator), w.family.labels[i]...)
		line = append(append(append(line, `="`...), labelEscaper.Replace(value)...), '"')
		separator = ','
	}
	w.line = line
}

func (w *textWriter) endLine(value float64) {
	w.line = append(w.line, "} "...)
	if value == math.Trunc(value) && math.Abs(value) < 1<<53 { // nearly all, and much faster
		w.line = strconv.AppendInt(w.line, int64(value), 10)
	} else {
		w.line = strconv.AppendFloat(w.line, value, 'g', -1, 64)
	}
	w.line = append(w.line, '\n')
	_, w.err = w.out.Write(w.line) // once a write has failed, all do
}

// writeComments writes the family's help and type. A help text needs no escaping.
func (w *textWriter) writeComments() {
	name, kind := w.family.name, w.family.kind
	if w.openMetrics && kind == "counter" {
		// There, a counter is named without the suffix that its series must have.
		var hasSuffix bool
		if name, hasSuffix = strings.CutSuffix(name, "_total"); !hasSuffix {
			kind = "unknown"
		}
	}
	_, w.err = w.out.WriteString("# HELP " + name + " " + w.family.help + "\n# TYPE " + name + " " + kind + "\n")
}
