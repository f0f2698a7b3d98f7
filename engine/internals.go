package engine

// Internals exposes the operations that Narad's own cluster, server and monitoring packages need
// from an engine. Applications should not use it: its methods are not covered by the compatibility
// promise, and some of them can stop a partition from serving.
type Internals struct{ *Engine }

// Internals returns the unsupported part of the engine's API.
func (e *Engine) Internals() Internals { return Internals{e} }
