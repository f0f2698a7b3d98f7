package shrink

import (
	"runtime"
	"strings"
	"sync"
)

// sites caches function names.
var sites sync.Map // uintptr to string

// Site returns the name of the function making the current choice, such as
// "workload.(*node).strike". It must be called from a [sim.Trace] Choice callback.
func Site() string {
	// Walk outwards: through the callback up to the kernel's traceChoice, and then past the
	// functions that only draw for their callers.
	var pcs [24]uintptr
	inside := false
	for _, pc := range pcs[:runtime.Callers(2, pcs[:])] {
		name := siteOf(pc)
		switch {
		case !inside:
			inside = strings.HasSuffix(name, ".traceChoice")
		case !isWrapper(name):
			return name
		}
	}
	return "sim"
}

// isWrapper reports whether a function makes choices on behalf of its caller.
func isWrapper(name string) bool {
	i := strings.LastIndexByte(name, '.')
	switch name[i+1:] {
	case "draw", "Choose", "Chance", "Duration", "percent":
		return true
	case "pick":
		return !strings.HasPrefix(name, "sim.") // the kernel's pick chooses a task itself
	}
	return false
}

// siteOf returns a function's name without its import path.
func siteOf(pc uintptr) string {
	if name, ok := sites.Load(pc); ok {
		return name.(string)
	}
	frame, _ := runtime.CallersFrames([]uintptr{pc}).Next()
	name := frame.Function[strings.LastIndexByte(frame.Function, '/')+1:]
	name, _, _ = strings.Cut(name, "[...]")
	sites.Store(pc, name)
	return name
}
