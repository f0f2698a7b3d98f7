package testsize

import (
	"flag"
	"fmt"
	"os"
	"strconv"

	_ "pgregory.net/rapid" // it must have defined its flags before init runs
)

// defaultSeed is arbitrary, but not 0, which makes rapid draw a seed.
const defaultSeed = 20813

// Seed returns the seed for randomized tests. It is fixed, so that a commit that passes today
// passes tomorrow. NARAD_TEST_SEED overrides it.
func Seed() uint64 {
	text := os.Getenv("NARAD_TEST_SEED")
	if text == "" {
		return defaultSeed
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		panic(fmt.Sprintf("NARAD_TEST_SEED is %q; want a number", text))
	}
	return seed
}

// init seeds rapid in every test binary that imports this package. The command line is parsed
// later, so -rapid.seed still takes precedence.
func init() {
	if os.Getenv("RAPID_SEED") != "" {
		return
	}
	if err := flag.Set("rapid.seed", strconv.FormatUint(Seed(), 10)); err != nil {
		panic(err)
	}
}
