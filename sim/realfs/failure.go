package realfs

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
)

// Failure is a violation found in an image. Dir holds the image as the crash left it, in "image",
// and its facts, in "facts.json".
type Failure struct {
	Dir string
	Err error
}

// Error implements error.
func (f *Failure) Error() string { return f.Err.Error() }

// Unwrap returns the violation.
func (f *Failure) Unwrap() error { return f.Err }

const (
	imageDir  = "image"
	factsFile = "facts.json"
)

// savedFacts is the content of the facts file next to a failing image.
type savedFacts struct {
	Crash Crash  `json:"crash"`
	Error string `json:"error"`
	Facts *Facts `json:"facts"`
}

// save writes an image and its facts to dir.
func (i *Image) save(dir string, cause error) error {
	if err := Materialise(i.disk, filepath.Join(dir, imageDir)); err != nil {
		return err
	}
	text, err := json.Marshal(savedFacts{i.Crash, cause.Error(), i.Facts})
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, factsFile), text, 0o600)
	}
	return err
}

// Recheck checks a copy of the image saved in a [Failure]'s directory.
func Recheck(dir string) (Verdict, error) {
	text, err := os.ReadFile(filepath.Join(dir, factsFile))
	if err != nil {
		return Verdict{}, fmt.Errorf("realfs: %w", err)
	}
	k := savedFacts{Facts: newFacts()}
	if err := json.Unmarshal(text, &k); err != nil {
		return Verdict{}, fmt.Errorf("realfs: %s: %w", factsFile, err)
	}
	work, err := os.MkdirTemp("", "narad-realfs-")
	if err != nil {
		return Verdict{}, fmt.Errorf("realfs: %w", err)
	}
	defer os.RemoveAll(work)
	work = filepath.Join(work, "data")
	if err := CopyDir(filepath.Join(dir, imageDir), work); err != nil {
		return Verdict{}, err
	}
	return Judge(work, k.Facts, k.Crash)
}
