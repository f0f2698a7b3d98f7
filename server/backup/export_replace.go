package backup

import (
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"io/fs"
	"os"
	"slices"

	"narad/server/backup/messagefile"
)

// A message that an earlier export has and a new one lacks may have been acked since. But it may as
// well have been deleted, alone or with its topic, by someone who relies on the file. Nothing tells
// the two apart, so the file stays (B6).

var errOnlyCopy = errors.New("may be their only copy")

// checkReplaceable returns an error wrapping errOnlyCopy unless successor has all messages of the
// file at path, which need not exist. It takes 8 bytes of memory for each line.
func checkReplaceable(path, successor string) error {
	if info, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0 {
		return nil
	}
	old, err := contentHashes(path)
	if _, isIO := errors.AsType[*fs.PathError](err); isIO {
		return err
	} else if err != nil {
		return fmt.Errorf("%s has lines that cannot be compared (%v), and %w", path, err, errOnlyCopy)
	}
	if len(old) == 0 {
		return nil
	}
	kept, err := contentHashes(successor)
	if err != nil {
		return err
	}

	lacked := 0
	for _, hash := range old {
		i, found := slices.BinarySearch(kept, hash)
		if found {
			kept = kept[i+1:]
		} else {
			lacked++
		}
	}
	if lacked > 0 {
		return fmt.Errorf("%s has %d messages that the new export lacks, and %w", path, lacked, errOnlyCopy)
	}
	return nil
}

var hashSeed = maphash.MakeSeed()

// contentHashes returns a hash for each message of a file, in ascending order. It covers what an
// import keeps, so that a message is recognized in the topic to which it was imported.
func contentHashes(path string) (hashes []uint64, _ error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	in := messagefile.NewReader(f)
	in.AllowPartial = true
	for {
		l, err := in.Next()
		if err == io.EOF {
			slices.Sort(hashes)
			return hashes, nil
		} else if err != nil {
			return nil, err
		}
		content := messagefile.Line{
			ID: l.ID, Headers: l.Headers, Attributes: l.Attributes,
			Key: l.Key, KeyBase64: l.KeyBase64, Payload: l.Payload, PayloadBase64: l.PayloadBase64,
		}
		encoded, err := content.Encode()
		if err != nil {
			return nil, err
		}
		hashes = append(hashes, maphash.Bytes(hashSeed, encoded))
	}
}
