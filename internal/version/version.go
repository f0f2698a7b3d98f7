// Package version describes the running build.
package version

import (
	"cmp"
	"runtime/debug"
)

// release is set by the linker in release builds; see .ci/dist.
var release string

// String returns the module version, commit, "(modified)" if the tree was dirty, commit time and
// Go version.
func String() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "(unknown)"
	}
	text := cmp.Or(release, info.Main.Version)
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	if revision := settings["vcs.revision"]; revision != "" {
		text += " " + revision
		if settings["vcs.modified"] == "true" {
			text += " (modified)"
		}
		if settings["vcs.time"] != "" {
			text += " " + settings["vcs.time"]
		}
	}
	return text + " " + info.GoVersion
}
