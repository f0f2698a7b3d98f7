// Package config loads and checks the configuration of a node.
//
// Values come from four sources: defaults, the JSON file, the environment and the command line. If
// several sources set a key, the later one in this list wins. An environment variable with an empty
// value counts as not set.
//
// [Load] refuses unknown keys, values of the wrong type or out of range, and values that contradict
// each other. The error lists all problems. For each it names the key, the value, the source and
// the allowed values. An unknown environment variable with the prefix NARAD_ only causes a warning,
// because some platforms set such variables themselves: Kubernetes does for a service called
// "narad".
//
// Load refuses keys of internal constants.
//
// The package itself reads neither files nor the environment: the caller passes their contents to
// [Load].
//
// Files: config.go (Config), settings.go (the table of all keys), kinds.go (types of values),
// load.go (Load and the order of the sources), file.go (the JSON file), rules.go (rules that
// concern several keys), problem.go (errors), table.go (the documentation of all keys).
package config
