package sim

import (
	"encoding/binary"
	"math/bits"
	"time"
)

// entropy is a world's source of choices.
type entropy struct {
	state  uint64   // generator state; unused while replaying
	replay []uint32 // nil: draw from the generator
	next   int      // index of the next choice to replay
	made   []uint32 // the choices so far, if record is set
	record bool
	drawn  int  // the number of choices so far
	tail   bool // past the end of replay, draw from the generator instead of choosing 0
	// checkedAt is World.steps when drawn was last a multiple of spinChoices.
	checkedAt int64
}

// spinChoices is more choices than any step makes. A task that loops without parking could record
// gigabytes of them before the watchdog noticed.
const spinChoices = 1 << 22

func (w *World) checkSpin() {
	if w.current != nil && w.entropy.checkedAt == w.steps {
		panic("sim: a task keeps making choices and never parks")
	}
	w.entropy.checkedAt = w.steps
}

// Choose returns a choice in [0,n). All randomness in a world comes from its choices. Choose(1)
// returns 0 without consuming one. Choose panics if n is not positive.
func (w *World) Choose(n int) int {
	if n <= 1 {
		if n < 1 {
			panic("sim: Choose requires n > 0")
		}
		return 0
	}
	return int(w.draw(uint64(n)))
}

// Chance returns true with probability num/den. It consumes no choice if the result is certain.
// Choice 0 yields false.
func (w *World) Chance(num, den int) bool {
	if num <= 0 {
		return false
	}
	if num >= den {
		return true
	}
	return w.Choose(den) >= den-num
}

// Duration returns a random duration in [min, max], or min if max <= min. Choice 0 yields min.
func (w *World) Duration(min, max time.Duration) time.Duration {
	if max <= min {
		return min
	}
	// A choice has only 32 bits, so a span above about four seconds is sampled more coarsely.
	if span := uint64(max-min) + 1; span <= 1<<32 {
		return min + time.Duration(w.draw(span))
	}
	return Range{min, max}.at(w.draw(1 << 32))
}

// draw makes one choice in [0,n), n at most 2^32.
func (w *World) draw(n uint64) uint32 {
	e := &w.entropy
	var v uint32
	switch {
	case e.next < len(e.replay):
		// An edited sequence may offer the choice to a call with a smaller range.
		v = e.replay[e.next]
		if uint64(v) >= n {
			v = uint32(uint64(v) % n)
		}
		e.next++
	case e.replay == nil || e.tail:
		// Multiplying and shifting scales 32 random bits to [0,n) without a division.
		e.state += goldenGamma
		v = uint32((scramble(e.state) >> 32) * n >> 32)
	}

	e.drawn++
	if e.drawn%spinChoices == 0 {
		w.checkSpin()
	}
	if e.record {
		e.made = append(e.made, v)
	}
	if w.options.Trace != nil {
		w.traceChoice(n, v)
	}
	w.mix(n<<32 ^ uint64(v))
	return v
}

// mix feeds the trace hash.
func (w *World) mix(x uint64) { w.hash = fold(w.hash, x) }

// goldenGamma is 2^64 divided by the golden ratio, the increment of splitmix64.
const goldenGamma = 0x9e3779b97f4a7c15

// fold returns the hash h extended by x. The result depends on the order of the values.
func fold(h, x uint64) uint64 {
	h = (bits.RotateLeft64(h, 23) ^ x) * goldenGamma
	return h ^ h>>29
}

// scramble is the output function of splitmix64.
func scramble(z uint64) uint64 {
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// hashString is 64-bit FNV-1a. Unlike package maphash, it is the same in every process.
func hashString(s string) uint64 {
	h := uint64(0xcbf29ce484222325)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 0x100000001b3
	}
	return h
}

// part derives the k-th sub-choice from a choice, so that an operation with many random properties
// consumes only one. Every part of choice 0 is 0.
func part(choice uint32, k int) uint32 {
	if choice == 0 {
		return 0
	}
	return uint32(scramble(uint64(choice)<<8|uint64(k)) >> 32)
}

// odds maps the sub-choice v to true with a probability of ppm parts per million. It returns false
// for v = 0 unless ppm is a million.
func odds(v uint32, ppm int) bool {
	if ppm <= 0 {
		return false
	}
	share := uint64(ppm) * (1 << 32) / 1_000_000 // the highest values of v count as true
	return uint64(v) >= (1<<32)-share
}

// Range is an inclusive range of durations. If Max <= Min, it always yields Min.
type Range struct{ Min, Max time.Duration }

// at maps a 32-bit choice onto the range; 0 is Min.
func (r Range) at(v uint32) time.Duration {
	if r.Max <= r.Min {
		return r.Min
	}
	hi, _ := bits.Mul64(uint64(r.Max-r.Min)+1, uint64(v)<<32)
	return r.Min + time.Duration(hi)
}

// ChoicesOf converts fuzzer input to a sequence for [Options.Choices]: four little-endian bytes per
// choice, with the last one zero-padded.
func ChoicesOf(b []byte) []uint32 {
	c := make([]uint32, 0, (len(b)+3)/4)
	for len(b) > 0 {
		var word [4]byte
		b = b[copy(word[:], b):]
		c = append(c, binary.LittleEndian.Uint32(word[:]))
	}
	return c
}
