package terms

import (
	"math"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
)

// ParseBytes reads any size, such as "4096", "500MB" or "1.2 GiB".
func ParseBytes(text string) (bytes int64, ok bool) {
	// The library drops commas, and so would read "1,5GiB" as 15 GiB.
	n, err := humanize.ParseBytes(text)
	return int64(n), err == nil && n <= math.MaxInt64 && !strings.Contains(text, ",")
}

// Size formats a size in the largest unit that is exact.
func Size(bytes int64) string {
	units := []struct {
		name  string
		bytes int64
	}{
		{"TiB", 1 << 40}, {"TB", 1e12}, {"GiB", 1 << 30}, {"GB", 1e9},
		{"MiB", 1 << 20}, {"MB", 1e6}, {"KiB", 1 << 10},
	}
	for _, unit := range units {
		if bytes != 0 && bytes%unit.bytes == 0 {
			return strconv.FormatInt(bytes/unit.bytes, 10) + unit.name
		}
	}
	return strconv.FormatInt(bytes, 10) + "B"
}
