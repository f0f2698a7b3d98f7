package config

import (
	"regexp"
	"slices"
	"strings"
)

// The environment is shared with the platform and with other programs, so an unknown variable is
// not always a mistake. This file tells which ones were meant as a setting.

// injected matches the variables that Kubernetes defines for a Service named narad or narad-*,
// those of a Docker link, and those that "narad work" gives a job. It is applied to NAME=value.
var injected = regexp.MustCompile(`^NARAD(_\w+)?_(SERVICE_(HOST|PORT\w*)=|PORT_\d+_\w+=|PORT=\w+://)` +
	`|^NARAD_(ENV|JOB)_`)

// shorthands are guesses at a setting's variable that resemble it too little to be recognized.
var shorthands = map[string]string{
	"NARAD_DATA": "storage.data_dir", "NARAD_DIR": "storage.data_dir", "NARAD_DATA_PATH": "storage.data_dir",
	"NARAD_PEERS": "cluster.peers", "NARAD_SECRET": "NARAD_CLUSTER_SECRET",
	"NARAD_HTTP_PORT": "http.addr", "NARAD_CLUSTER_PORT": "cluster.addr", "NARAD_SQS_PORT": "sqs.addr",
	"NARAD_RETENTION": "topic.default_retention_age_ms", "NARAD_REPLICAS": "sqs.replicas",
}

// intended returns the setting that an unknown variable most resembles, if it is a near miss.
func intended(variable string) (best setting, found bool) {
	most := 0
	for _, s := range settings {
		if shorthands[variable] == s.name() {
			return s, true
		}
		// People also derive a variable from the key.
		names := []string{s.env, prefix + s.key}
		if s.key == "" {
			names[1] = s.env + fileSuffix
		}
		for _, name := range names {
			if score := resemblance(variable, name); score > most {
				best, most = s, score
			}
		}
	}
	return best, most > 0
}

// resemblance is 0 unless given is a near miss of name. The nearer it is, the higher the result.
func resemblance(given, name string) int {
	const typo = 1000
	a, b := wordsOf(given), wordsOf(name)
	switch {
	case len(a) == 0 || len(b) == 0:
		return 0
	case oneSlipApart(strings.Join(a, ""), strings.Join(b, "")):
		return typo
	case a[0] != b[0]: // another program's
		return 0
	}

	a, b = a[1:], b[1:]
	shared := 0
	for _, word := range b {
		if slices.ContainsFunc(a, func(w string) bool { return sameWord(w, word) }) {
			shared++
		}
	}
	onlyOmitsOrAdds := shared >= 2 && shared >= min(len(a), len(b))
	replacesOne := shared >= 3 && shared == len(a)-1
	if !onlyOmitsOrAdds && !replacesOne {
		return 0
	}
	return 100*shared - len(b)
}

// wordsOf splits a variable or a key into words in upper case.
func wordsOf(name string) []string {
	return strings.FieldsFunc(strings.ToUpper(name), func(r rune) bool { return strings.ContainsRune("_.-", r) })
}

// sameWord allows for an abbreviation, as in DIR and DIRECTORY, and for a typo.
func sameWord(a, b string) bool {
	if len(a) > len(b) {
		a, b = b, a
	}
	return a == b || len(a) >= 3 && (strings.HasPrefix(b, a) || len(b) > 3 && oneSlipApart(a, b))
}

// oneSlipApart reports whether a and b are equal, but for one letter that is missing, wrong or
// swapped with the next.
func oneSlipApart(a, b string) bool {
	if len(a) > len(b) {
		a, b = b, a
	}
	for a != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	switch {
	case len(a) < len(b):
		return a == b[1:]
	case len(a) <= 1:
		return true
	}
	return a[1:] == b[1:] || a[0] == b[1] && a[1] == b[0] && a[2:] == b[2:]
}
