package worker

import (
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"narad/client"
)

// Every name has one of these prefixes, so a producer's header can set nothing else but the type of
// its own payload.
const (
	envPrefix    = "NARAD_JOB_"
	headerPrefix = "X-Narad-"
)

const userAgent = "narad-work"

// maxAttribute is the size in bytes of the largest SQS attribute that a handler gets. They may be
// as large as a payload, which neither an environment nor a web server would take.
const maxAttribute = 1024

// fact is something that a handler is told about a message.
type fact struct{ name, value string }

// factsOf returns the facts about m. A value for which fits is false is encoded.
func factsOf(m *client.Message, fits func(string) bool) []fact {
	facts := []fact{
		{"Topic", m.Topic},
		{"Partition", strconv.Itoa(m.Partition)},
		{"Offset", strconv.FormatInt(m.Offset, 10)},
		{"Key", string(m.Key)},
		{"Id", m.ID},
		{"Delivery-Count", strconv.Itoa(m.DeliveryCount)},
	}
	for _, name := range slices.Sorted(maps.Keys(m.Headers)) {
		facts = append(facts, fact{"Header-" + name, m.Headers[name]})
	}
	for _, a := range m.Attributes {
		if len(a.Value) <= maxAttribute {
			facts = append(facts, fact{"Attribute-" + a.Name, string(a.Value)})
		}
	}
	for i, f := range facts {
		if !utf8.ValidString(f.value) || !fits(f.value) {
			facts[i] = fact{f.name + "-Base64", base64.StdEncoding.EncodeToString([]byte(f.value))}
		}
	}
	return facts
}

// Names consist of [A-Za-z0-9._-], and a shell can read no variable with a dot or a dash.
var toUnderscores = strings.NewReplacer("-", "_", ".", "_")

// environmentOf returns the variables that describe m.
func environmentOf(m *client.Message) (env []string) {
	fits := func(value string) bool { return !strings.Contains(value, "\x00") }
	for _, f := range factsOf(m, fits) {
		env = append(env, envPrefix+strings.ToUpper(toUnderscores.Replace(f.name))+"="+f.value)
	}
	// Two headers can share a variable, so the exact names are there too.
	all := []byte("{}")
	if len(m.Headers) > 0 {
		all, _ = json.Marshal(m.Headers) // strings always marshal
	}
	return append(env, envPrefix+"HEADERS="+string(all))
}

// fitsHeader reports whether every web server passes value on unchanged. That rules out all but
// ASCII: Python and Node read a header as Latin-1, where Go and PHP read it as UTF-8.
func fitsHeader(value string) bool {
	isUnprintable := func(r rune) bool { return r < ' ' || r > '~' }
	return !strings.ContainsFunc(value, isUnprintable) && strings.Trim(value, " ") == value
}

// headersOf returns the request headers that describe m.
func headersOf(m *client.Message) http.Header {
	header := http.Header{"Content-Type": {contentTypeOf(m)}, "User-Agent": {userAgent}}
	for _, f := range factsOf(m, fitsHeader) {
		header.Set(headerPrefix+f.name, f.value)
	}
	return header
}

// contentTypeOf returns the type that m's producer has named, or else a guess.
func contentTypeOf(m *client.Message) string {
	switch named := strings.TrimSpace(m.Headers["content-type"]); {
	case named != "" && fitsHeader(named):
		return named
	case json.Valid(m.Payload):
		return "application/json"
	}
	return "application/octet-stream"
}
