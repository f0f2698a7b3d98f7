package cron

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// firstRuns returns the first hundred occurrences of an expression from 2027 on.
func firstRuns(t *testing.T, expression string) (runs []time.Time) {
	s, err := Parse(expression, "")
	require.NoError(t, err, expression)
	for at := unix(t, "2027-01-01T00:00:00Z"); len(runs) < 100; {
		at = s.Next(at)
		runs = append(runs, time.Unix(at, 0).UTC())
	}
	return runs
}

func TestAcceptedExpressions(t *testing.T) {
	for expression, meaning := range map[string]string{
		"*/60 * * * *":      "0 * * * *",
		"*/90 0-5/10 * * *": "0 0 * * *",
		"5/20 * * * *":      "5,25,45 * * * *",
		"0 22-2/2 * * *":    "0 0,2,22 * * *",
		"0 0 * nov-feb *":   "0 0 * 1,2,11,12 *",
		"0 0 * * */7":       "0 0 * * sun",
		"0 0 * * 2/2":       "0 0 * * tue,thu,sat",
		"0 0 * * 1-7/2":     "0 0 * * mon,wed,fri,sun",
		"0 0 * * FRI-MON":   "0 0 * * 0,1,5,6",
		"0 0 */10 * ?":      "0 0 1,11,21,31 * *",
		"0 0 */1 * 1":       "0 0 * * mon",
		"0 0 1-31/15 * 1":   "0 0 1,16,31 * mon",
		"0 0 ? * MON-FRI":   "0 0 * * 1-5",
		"0 0 ? * 0,6":       "0 0 * * sat,sun", // Quartz has no 0
		"0 0 ? * 1-7":       "@daily",
		"0 0 ? * */2":       "0 0 * * sun,tue,thu,sat",
		"0 0 L-2,15W * ?":   "0 0 15W,L-2 * *",
		"0 0 ? * fri#L":     "0 0 * * FRI#l",
	} {
		require.NoError(t, Check(expression), expression)
		require.Equal(t, firstRuns(t, meaning), firstRuns(t, expression), expression)
	}
}

// Each of these is refused, but may have been stored, and must then keep its times.
func TestStoredExpressionsKeepTheirTimes(t *testing.T) {
	for _, c := range []struct{ expression, meaning, reason string }{
		{"0 0 1-7 * */7", "0 0 1-7 * sun", "both match in a crontab, while one is enough in Kubernetes"},
		{"0 0 */15 * 1", "0 0 1,16,31 * mon", "both match in a crontab"},
		{"0 0 1,* * 1", "0 0 * * mon", "both match in Kubernetes"},
		{"0 3 * * 1/2", "0 3 * * mon,wed,fri,sun", "mon,wed,fri in Kubernetes"},
		{"0 3 * * mon/1", "0 3 * * *", "in Kubernetes"},
		{"0 9 ? * 2-6", "0 9 * * tue-sat", "mon,tue,wed,thu,fri in the syntax of Quartz"},
		{"0 9 * * 6#3", "0 9 * * sat#3", "fri#3 in the syntax of Quartz"},
		{"0 9 ? * mon-fri/2", "0 9 * * mon,wed,fri", "Quartz"},
		{"0 9 * * 5-1/2", "0 9 * * fri,sun,mon", "may count Sunday once or twice"},
		{"0 9 * * 7-2/2", "0 9 * * sun,mon", "may count Sunday once or twice"},
		{"*-5 * * * *", "* * * * *", `"*-5", which is no value`},
		{"+5 * * * *", "5 * * * *", `"+5", which is no value`},
		{"1,,2 * * * *", "1,2 * * * *", "comma"},
		{"60-5 * * * *", "0-5 * * * *", "above maximum"},
		{"60/20 * * * *", "0,20,40 * * * *", "above maximum"},
		{"70-5,9 * * * *", "9 * * * *", "above maximum"},
		{"0 0 29-0 * *", "0 0 29-31 * *", "below minimum"},
		{"0 0 1 nov-0 *", "0 0 1 11,12 *", "below minimum"},
		{"0 0 5 * 99-1", "0 0 5 * *", "above maximum"},
	} {
		require.ErrorContains(t, Check(c.expression), c.reason, c.expression)
		require.Equal(t, firstRuns(t, c.meaning), firstRuns(t, c.expression), c.expression)
	}
}

func TestParseNamesTheFault(t *testing.T) {
	for expression, want := range map[string]string{
		"30 2 * *":                  "4 fields",
		"0 30 2 * * *":              "6 fields",
		"0 0 9 ? * 2":               "1 is Sunday there",
		"cron(0 9 ? * 2 *)":         "1 is Sunday there",
		"0 9 ? * 6L":                "fri#L",
		"61 * * * *":                "61",
		"*/0 * * * *":               "positive",
		"5- * * * *":                "lacks a number",
		"0~30 * * * *":              "random",
		"0 9 * * monday":            `"monday", which is no number, or name of three letters`,
		"0 0 30 2 *":                "does not exist",
		"0 0 30W 2 *":               "does not exist",
		", * * * *":                 "does not exist",
		"@every 5m":                 "no fixed times",
		"@reboot":                   "no fixed times",
		"@manual":                   "must have minute",
		"CRON_TZ=UTC 0 0 * * *":     "a setting of its own",
		"30 2 * * * /usr/bin/sales": "6 fields",
		strings.Repeat("1,", 600):   "at most 1024 bytes",
	} {
		_, err := Parse(expression, "")
		require.ErrorContains(t, err, want, expression)
		require.Equal(t, err, Check(expression))
	}
}
