package worker

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDetailNamesTheException(t *testing.T) {
	python := "Traceback (most recent call last):\n" +
		strings.Repeat("  File \"/srv/shop/mail.py\", line 9, in render\n    send(order)\n", 500)
	long := strings.Repeat("größe ", 100)
	for want, text := range map[string]string{
		`send\(order\) KeyError: 'name'$`:       python + "KeyError: 'name'\n",
		`: OperationalError: gr.* … .*refused$`: python + "OperationalError: " + long + "refused\n",
		`: TypeError: x is null$`:               "TypeError: x is null\n" + strings.Repeat("    at f (a.js:1:2)\n", 50),
	} {
		var stderr tail
		io.WriteString(&stderr, text)
		for _, detail := range []string{stderr.String(), detailOfBody(strings.NewReader(text))} {
			require.LessOrEqual(t, len(detail), maxDetail)
			require.Regexp(t, want, describe("failed", detail))
		}
	}
	body := strings.NewReader(`{"error":"first",` + strings.Repeat(long, 100) + `"last"}`)
	require.Regexp(t, `^\{"error":"first",.* … .*"last"\}$`, detailOfBody(body))
}
