// Package envtest is the conformance suite for [env.Env]. The real and simulated environments both
// pass [Run], and every [env.Net] passes [RunNet].
//
// The suite tests only behaviour that code may rely on in both. It assumes neither fast clocks nor
// any order between unsynchronized tasks.
package envtest
