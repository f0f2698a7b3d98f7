package ending

import (
	"narad/env/vfs"
	"narad/internal/statefile"
)

// FileName is the file in a partition's directory that holds its set. It is replaced atomically.
const FileName = "endings"

const fileKind statefile.Kind = "NARADEND"

type file struct {
	Identity uint64 `json:"identity"` // of the partition
	Ranges   []byte `json:"ranges"`
}

// Encode returns the contents of the file.
func (s Set) Encode(identity uint64) []byte {
	b, _ := fileKind.Encode(file{identity, []byte(s)}) // these types always encode
	return b
}

// Write durably replaces the file in dir.
func (s Set) Write(dir vfs.Dir, identity uint64) error {
	return vfs.ReplaceFile(dir, FileName, s.Encode(identity))
}

// Read returns the set in dir. It returns a file system error, or [statefile.ErrDamaged] for a file
// that is corrupt or belongs to another partition. An identity of 0 matches any.
func Read(dir vfs.Dir, identity uint64) (Set, error) {
	var f file
	if err := fileKind.Read(dir, FileName, &f); err != nil {
		return "", err
	}
	s, ok := Parse(f.Ranges)
	if !ok || (identity != 0 && f.Identity != identity) {
		return "", statefile.ErrDamaged
	}
	return s, nil
}
