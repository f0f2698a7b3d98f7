package vfs

import "errors"

// Walker is optionally implemented by a [Dir] that can look up a subdirectory and one of its
// entries in one call. Names and errors are as for Stat and Open. dir must be a directory, and base
// must not contain a slash.
type Walker interface {
	// StatWithin returns the IDs of the directory at dir and of the file base in that same
	// directory.
	StatWithin(dir, base string) (d, f ID, err error)
	// OpenWithin opens the file base in the directory at dir, and returns that directory's ID.
	OpenWithin(dir, base string) (f File, d ID, err error)
}

// ErrElsewhere reports a path that now refers to a different file or directory.
var ErrElsewhere = errors.New("path leads elsewhere")

// SameWithin returns nil if dir under root is the directory d and base in it is the file f, and
// [ErrElsewhere] if either differs. If an operator has made dir a symbolic link, a [Walker] follows
// it and any other Dir reports ErrElsewhere.
func SameWithin(root Dir, dir string, d ID, base string, f ID) error {
	w, ok := root.(Walker)
	if !ok {
		if err := SameAt(root, dir, d); err != nil {
			return err
		}
		return SameAt(root, dir+"/"+base, f)
	}
	inDir, file, err := w.StatWithin(dir, base)
	if err == nil && (inDir != d || file != f) {
		err = ErrElsewhere
	}
	return err
}

// SameAt returns nil if name under root has the given ID, and [ErrElsewhere] if it has another.
func SameAt(root Dir, name string, id ID) error {
	info, err := root.Stat(name)
	if err == nil && info.ID != id {
		err = ErrElsewhere
	}
	return err
}

// identifier is a [Dir] that can look up a name's ID in one call. It follows all links, even out of
// the root, which is harmless because the ID is only compared.
type identifier interface {
	identityAt(name string) (ID, error)
}

// StillAt is a faster [SameAt] that may follow links. Use it only to recheck a name that referred
// to id when a file was opened through it.
func StillAt(root Dir, name string, id ID) error {
	r, ok := unwrap(root).(identifier)
	if !ok {
		return SameAt(root, name, id)
	}
	current, err := r.identityAt(name)
	if err == nil && current != id {
		err = ErrElsewhere
	}
	return err
}

// OpenSameWithin opens the file base in dir under root, like Open. It returns [ErrElsewhere] unless
// the file is f and dir is the directory d.
func OpenSameWithin(root Dir, dir string, d ID, base string, f ID) (file File, err error) {
	file, err = root.Open(dir + "/" + base)
	if err != nil {
		return nil, err
	}
	if file.ID() != f {
		err = ErrElsewhere
	} else {
		err = StillAt(root, dir, d)
	}
	if err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}
