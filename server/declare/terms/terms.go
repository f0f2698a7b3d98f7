// Package terms has the words that people use for settings, on the command line and in a file of
// declared topics: "retention" of "7d" where the API has "retention_ms" of 604800000.
//
// This package is not a stable API.
package terms

import (
	"cmp"
	"strings"

	"narad/internal/metastore"
	"narad/internal/phrase"
)

// irregular lists the API's fields that are no settings, and do not follow the rule in [Name].
var irregular = map[string]string{"fanout_delay_ms": "delay", "ca_pem": "ca-file"}

// Name returns the name of the flag or key that sets a field of the API.
func Name(field string) string {
	if s := metastore.SettingNamed(field); s != nil {
		return s.Flag
	}
	return cmp.Or(irregular[field], strings.ReplaceAll(strings.TrimSuffix(field, "_ms"), "_", "-"))
}

// Spell writes a phrase with units. field returns how the user writes a part that names a field.
func Spell(p phrase.Phrase, field func(phrase.Part) string) string {
	var b strings.Builder
	for _, part := range p {
		switch {
		case part.Field != "":
			b.WriteString(field(part))
		case part.Ms != 0:
			b.WriteString(Millis(part.Ms))
		case part.Bytes != 0:
			b.WriteString(Size(part.Bytes))
		default:
			b.WriteString(part.Text)
		}
	}
	return b.String()
}

// Key returns the [Name] of a part's field, for [Spell].
func Key(part phrase.Part) string { return Name(part.Field) }
