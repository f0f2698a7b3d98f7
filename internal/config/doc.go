// Package config loads and validates a node's configuration.
//
// Values come from defaults, the JSON file, the environment and the command line, in increasing
// order of precedence. An empty environment variable counts as unset.
//
// [Load] rejects unknown keys, values of the wrong type or out of range, and conflicting values.
// Its error lists every problem with the key, value, source and allowed values. An unknown NARAD_
// environment variable is only a warning, because some platforms set such variables themselves:
// Kubernetes does for a service named "narad".
//
// Load also rejects keys that name internal constants.
//
// The package reads neither files nor the environment; the caller passes their contents to [Load].
//
// Files: config.go (Config), settings.go (the key table and its documentation), kinds.go (value
// types), load.go (Load, precedence and errors), file.go (the JSON file), rules.go and cluster.go
// (cross-key validation).
package config
