// Package store is a small append-only log with two planted bugs, which its test finds. See
// docs/guides/simulate-your-store.md.
package store

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"os"
)

// The planted bugs. Set one to false to fix it.
const (
	skipDirectorySync = true
	skipRecoverySync  = true
)

const headerSize = 8 // a checksum of all that follows it, and the record's length

// File is what the log needs of an [os.File].
type File interface {
	io.ReadWriteCloser
	Sync() error
	Truncate(size int64) error
}

// Log is a file of records. It is not safe for concurrent use.
type Log struct{ file File }

// Open opens or creates the log in the working directory, and returns its records, all of which
// are durable. In production, openFile is [os.OpenFile].
func Open[F File](openFile func(string, int, os.FileMode) (F, error)) (*Log, []string, error) {
	dir, err := openFile(".", os.O_RDONLY, 0)
	if err != nil {
		return nil, nil, err
	}
	defer dir.Close()
	file, err := openFile("log", os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, nil, err
	}
	l := &Log{file}
	records, err := l.recover(dir)
	if err != nil {
		file.Close()
		return nil, nil, err
	}
	return l, records, nil
}

// recover reads the records, and cuts off a torn one at the end.
func (l *Log) recover(dir File) (records []string, err error) {
	if !skipDirectorySync {
		// A process that has crashed may have created the file, so this is needed every time.
		if err := dir.Sync(); err != nil {
			return nil, err
		}
	}
	data, err := io.ReadAll(l.file)
	if err != nil {
		return nil, err
	}
	var end int64
	for len(data) >= headerSize {
		size := headerSize + int64(binary.BigEndian.Uint32(data[4:]))
		if size > int64(len(data)) || crc32.ChecksumIEEE(data[4:size]) != binary.BigEndian.Uint32(data) {
			break
		}
		records = append(records, string(data[headerSize:size]))
		data, end = data[size:], end+size
	}
	if len(data) > 0 {
		if err := l.file.Truncate(end); err != nil {
			return nil, err
		}
	}
	if skipRecoverySync {
		return records, nil
	}
	return records, l.file.Sync() // the last record may have come from the page cache
}

// Append adds a record, which is durable once it returns nil. After an error, close the log.
func (l *Log) Append(record string) error {
	b := make([]byte, headerSize, headerSize+len(record))
	binary.BigEndian.PutUint32(b[4:], uint32(len(record)))
	b = append(b, record...)
	binary.BigEndian.PutUint32(b, crc32.ChecksumIEEE(b[4:]))
	if _, err := l.file.Write(b); err != nil {
		return err
	}
	return l.file.Sync()
}

// Close closes the log.
func (l *Log) Close() error { return l.file.Close() }
