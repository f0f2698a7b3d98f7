package report

import (
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
)

// Number rounds to three significant digits and groups thousands: 1234567 becomes "1,230,000" and
// 0.012345 becomes "0.0123".
func Number(v float64) string {
	switch {
	case !finite(v):
		return "–"
	case v == 0:
		return "0"
	}
	// last is the power of ten of the third significant digit.
	last := math.Floor(math.Log10(math.Abs(v))) - 2
	if math.Abs(v) >= 1000 {
		unit := math.Pow(10, last)
		return humanize.Commaf(math.Round(v/unit) * unit)
	}
	return strconv.FormatFloat(v, 'f', max(0, -int(last)), 64)
}

// Duration formats a duration to three significant digits. Zero is a dash.
func Duration(d time.Duration) string {
	ns := float64(d)
	switch {
	case d == 0:
		return "–"
	case math.Abs(ns) < 1e3:
		return Number(ns) + " ns"
	case math.Abs(ns) < 1e6:
		return Number(ns/1e3) + " µs"
	case math.Abs(ns) < 1e9:
		return Number(ns/1e6) + " ms"
	}
	return Number(ns/1e9) + " s"
}

// Bytes formats a size to three significant digits, in binary units.
func Bytes(n float64) string {
	for _, unit := range []string{"B", "KiB", "MiB"} {
		if math.Abs(n) < 1024 {
			return Number(n) + " " + unit
		}
		n /= 1024
	}
	return Number(n) + " GiB"
}

// WriteText writes the report as text for a terminal.
func (r *Report) WriteText(w io.Writer) {
	if answer := r.Answer(); answer != "" {
		fmt.Fprintf(w, "\n%s\n\n", answer)
	}
	fmt.Fprintf(w, "%s: %s\n", r.Name, r.Command)
	for _, line := range r.Machine.lines() {
		fmt.Fprintf(w, "  %s\n", wrap(line, "    "))
	}
	for _, s := range r.Sections {
		fmt.Fprintf(w, "\n%s\n", s.Title)
		s.Table.write(w, "  ", "")
		for _, n := range s.Notes {
			fmt.Fprintf(w, "  %s\n", wrap(n, "    "))
		}
	}
	fmt.Fprintf(w, "\n%s took %s\n", r.Name, Duration(time.Duration(r.Seconds*1e9)))
}

// WriteMarkdown writes the report as Markdown.
func (r *Report) WriteMarkdown(w io.Writer) {
	fmt.Fprintf(w, "## %s\n\n`%s`\n\n", r.Name, r.Command)
	if answer := r.Answer(); answer != "" {
		fmt.Fprintf(w, "```\n%s\n```\n\n", answer)
	}
	if conclusion := r.Conclusion(); conclusion != "" {
		fmt.Fprintf(w, "`%s`\n\n", conclusion)
	}
	for _, line := range r.Machine.lines() {
		fmt.Fprintf(w, "- %s\n", wrap(line, "  "))
	}
	for _, s := range r.Sections {
		fmt.Fprintf(w, "\n### %s\n\n", s.Title)
		s.Table.write(w, "| ", "|")
		for _, n := range s.Notes {
			fmt.Fprintf(w, "\n%s\n", wrap(n, ""))
		}
	}
	fmt.Fprintln(w)
}

// wrap breaks text into lines that fit 100 columns, and indents all but the first.
func wrap(text, indent string) string {
	var b strings.Builder
	width := 0
	for i, word := range strings.Fields(text) {
		n := utf8.RuneCountInString(word)
		switch {
		case i == 0:
			width = len(indent)
		case width+1+n > 100:
			b.WriteString("\n" + indent)
			width = len(indent)
		default:
			b.WriteByte(' ')
			width++
		}
		b.WriteString(word)
		width += n
	}
	return b.String()
}

// write writes the table with aligned columns, separated by rule, as in Markdown, or by two spaces
// if rule is empty.
func (t *Table) write(w io.Writer, indent, rule string) {
	if len(t.Columns) == 0 {
		return
	}
	widths := make([]int, len(t.Columns))
	rows := append([][]string{t.Columns}, t.Rows...)
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	gap, end := "  ", ""
	if rule != "" {
		gap, end = " "+rule+" ", " "+rule
	}
	for n, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			pad := strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell))
			if i == 0 {
				cells[i] = cell + pad
			} else {
				cells[i] = pad + cell
			}
		}
		fmt.Fprintln(w, strings.TrimRight(indent+strings.Join(cells, gap)+end, " "))
		if n == 0 && rule != "" {
			fmt.Fprintln(w, "|---"+strings.Repeat("|---:", len(row)-1)+"|")
		}
	}
}
