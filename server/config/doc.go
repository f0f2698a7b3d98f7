// Package config loads and validates a node's configuration.
//
// This package is not a stable API.
//
// Values come from defaults, the JSON file, the environment and the command line, in increasing
// order of precedence. An empty environment variable counts as unset, except that an empty
// NARAD_DATA_DIR never selects the default directory.
//
// [Load] rejects unknown keys, values of the wrong type or out of range, and conflicting values.
// Its error lists every problem with the key, value, source and allowed values. An unknown
// environment variable is an error if it resembles a setting. Any other that begins with NARAD_ is
// a warning, because the environment is shared with other programs.
//
// Load also rejects keys that name internal constants.
//
// The package reads neither files nor the environment; the caller supplies both in [Sources].
//
// To add a key, add a field in config.go and a row in settings.go. The row gives its default, range
// and documentation. Constraints between keys go in rules.go or cluster.go.
package config
