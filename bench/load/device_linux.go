package load

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// deviceOf returns the counters of the disk that holds dir, or zeros if it has none. The kernel's
// Documentation/block/stat.rst describes them.
func deviceOf(dir string) Device {
	var st unix.Stat_t
	if unix.Stat(dir, &st) != nil {
		return Device{}
	}
	path := fmt.Sprintf("/sys/dev/block/%d:%d/", unix.Major(st.Dev), unix.Minor(st.Dev))
	if _, err := os.Stat(path + "partition"); err == nil {
		path += "../" // flushes are counted only for the whole disk
	}
	b, _ := os.ReadFile(path + "stat")
	var n [16]float64
	for i, field := range strings.Fields(string(b)) {
		if i < len(n) {
			n[i], _ = strconv.ParseFloat(field, 64)
		}
	}
	return Device{Writes: n[4], Bytes: 512 * n[6], Flushes: n[15]}
}
