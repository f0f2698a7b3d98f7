package segment

// File is the committed part of a segment file. These bytes never change.
type File struct {
	Base int64 `json:"base"` // the offset of its first record
	Size int64 `json:"size"` // in bytes
}

// Name returns the name of the file in the directory of the log.
func (f File) Name() string { return fileName(f.Base) }

// Files returns the segments, oldest first, and the high watermark of the same moment. A directory
// with a copy of these bytes opens as a log with the same records. Retention may remove the oldest
// files at any time.
func (l *Log) Files() (files []File, end int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segs {
		files = append(files, File{s.base, s.size})
	}
	return files, l.hw.Load()
}
