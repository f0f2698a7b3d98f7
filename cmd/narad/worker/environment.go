package worker

import (
	"encoding/json"
	"strings"

	"narad/client"
)

// envPrefix begins the name of every variable, so that a producer can set no other.
const envPrefix = "NARAD_JOB_"

// environmentOf returns the variables that describe m.
func environmentOf(m *client.Message) (env []string) {
	for _, f := range fieldsOf(m, environment{}) {
		env = append(env, envPrefix+variableName(f.name)+"="+f.value)
	}
	all := []byte("{}")
	if len(m.Headers) > 0 {
		all, _ = json.Marshal(m.Headers) // strings always marshal
	}
	return append(env, envPrefix+"HEADERS="+string(all))
}

// A shell can read no variable with a dot or a dash.
var toUnderscores = strings.NewReplacer("-", "_", ".", "_")

func variableName(name string) string { return strings.ToUpper(toUnderscores.Replace(name)) }

// environment is the carrier for a command.
type environment struct{}

func (environment) keeps(value string) bool { return !strings.Contains(value, "\x00") }
func (environment) allows(f field) bool     { return !strings.ContainsAny(f.name, "=\x00") }
func (environment) fold(name string) string { return variableName(name) }
func (environment) split(f field) []field   { return []field{f} }

// Some shells, such as dash, pass on only the variables that they can read.
func (environment) delivers(name string) bool { return isPlain(name, "-._") }

// Linux limits a variable to 128 KiB, and Windows to 32,767 characters.
func (environment) hasRoom(fields []field) bool { return sizeOf(fields) <= 128_000 }
func (environment) ampleBytes() int             { return 32_000 }
