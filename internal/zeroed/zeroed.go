// Package zeroed finds the parts of a file that were never written, and so read as zeros. Recovery
// needs them to tell a torn write from corruption.
package zeroed

import "narad/env/vfs"

// All reports whether every byte of b is zero.
func All(b []byte) bool {
	for _, c := range b {
		if c != 0 {
			return false
		}
	}
	return true
}

// HasSector reports whether any sector that overlaps the first extent bytes of b is all zeros,
// considering only the part that lies within b. b starts at byte at of its file.
func HasSector(b []byte, at int64, extent int) bool {
	end := at + int64(len(b))
	stop := min(at+int64(extent), end)
	for sector := at - at%vfs.SectorSize; sector < stop; sector += vfs.SectorSize {
		from := max(sector, at) - at
		to := min(sector+vfs.SectorSize, end) - at
		if All(b[from:to]) {
			return true
		}
	}
	return false
}
