package vfs

import "errors"

// Walker is an optional interface of a [Dir] that finds a directory below it and an entry of that
// directory in one call. Names and errors are as for Stat and Open. dir leads to a directory, and
// base has no slash.
type Walker interface {
	// StatWithin returns the identity of the directory at dir, and that of the file base in this
	// very directory.
	StatWithin(dir, base string) (d, f ID, err error)
	// OpenWithin opens the file base in the directory at dir, and returns the identity of that
	// directory.
	OpenWithin(dir, base string) (f File, d ID, err error)
}

// ErrElsewhere reports a path that leads to something else than it did.
var ErrElsewhere = errors.New("path leads elsewhere")

// SameWithin returns nil if dir below root leads to the directory d, and base in it to the file f.
// It returns [ErrElsewhere] if one of them leads elsewhere. Only an operator makes a symbolic link
// at the end of dir: a [Walker] follows it, and for other directories it leads elsewhere.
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

// SameAt returns nil if name below root leads to id, and [ErrElsewhere] if it leads elsewhere.
func SameAt(root Dir, name string, id ID) error {
	info, err := root.Stat(name)
	if err == nil && info.ID != id {
		err = ErrElsewhere
	}
	return err
}

// identifier is a [Dir] that can return the identity behind a name in one call. It follows all
// links, also those that lead out of the root. The identity is enough to see whether the name still
// leads to the same place.
type identifier interface {
	identityAt(name string) (ID, error)
}

// StillAt is [SameAt] for cases where links do no harm: name led to id when a file was opened
// through it, and that file is still the same, or lies in an open directory.
func StillAt(root Dir, name string, id ID) error {
	r, ok := root.(identifier)
	if !ok {
		return SameAt(root, name, id)
	}
	now, err := r.identityAt(name)
	if err == nil && now != id {
		err = ErrElsewhere
	}
	return err
}

// OpenSameWithin opens the file base in dir below root, like Open. It returns [ErrElsewhere] unless
// the file is f and dir leads to the directory d.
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
