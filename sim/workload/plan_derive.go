package workload

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
)

// derive returns a number in [0, n) that depends only on the seed and on the name of a decision.
// Decisions with different names are independent. Unlike a choice of the World, such a decision
// can be made before the World exists, and does not change while a run is shrunk.
func derive(seed uint64, name string, n int) int {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", seed, name))
	return int(binary.BigEndian.Uint64(sum[:]) % uint64(n))
}
