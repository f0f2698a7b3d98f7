package model

import (
	"errors"
	"fmt"
	"path"
	"runtime"
	"strings"

	"narad/internal/base"
)

// Violation is an event that the delivery contract forbids.
type Violation struct {
	Invariant string // the rule that is broken, such as "INV-05"
	// Check names the check that noticed. Each check has a source file of its own, and is named
	// after it, such as "check/durable".
	Check   string
	Subject Subject
	Detail  string
}

// Error implements error.
func (v *Violation) Error() string { return v.Invariant + ": " + v.Detail }

// Subject is what a violation is about. A report tells its story. Any field may be empty.
type Subject struct {
	Node     string   `json:"node,omitzero"`
	Key      base.Key `json:"key,omitzero"`     // Topic is "" unless the violation is about one partition
	Offsets  []int64  `json:"offsets,omitzero"` // of that partition
	Records  []uint64 `json:"records,omitzero"` // of the node's WAL
	Messages []int    `json:"messages,omitzero"`
	Files    []string `json:"files,omitzero"` // relative to the root of the node's disk
	Group    int      `json:"group,omitzero"` // a Raft group, counting from 1
}

// Named is an argument of [Violate] that is part of the violation's subject.
type Named interface{ AddTo(*Subject) }

// These types make a plain value part of a violation's subject, and print like the value.
type (
	Offset    int64
	Record    uint64
	MessageID int
	File      string
	Group     int
	Node      string
)

// AddTo implements [Named].
func (v Offset) AddTo(s *Subject) { s.Offsets = append(s.Offsets, int64(v)) }

// AddTo implements [Named].
func (v Record) AddTo(s *Subject) { s.Records = append(s.Records, uint64(v)) }

// AddTo implements [Named].
func (v MessageID) AddTo(s *Subject) { s.Messages = append(s.Messages, int(v)) }

// AddTo implements [Named].
func (v File) AddTo(s *Subject) { s.Files = append(s.Files, string(v)) }

// AddTo implements [Named].
func (v Group) AddTo(s *Subject) { s.Group = int(v) }

// AddTo implements [Named]. The first node that a violation names is its subject.
func (v Node) AddTo(s *Subject) {
	if s.Node == "" {
		s.Node = string(v)
	}
}

// Violate returns a violation of the invariant with a formatted detail. Its subject consists of the
// arguments that are [Named] or a partition's key, and its check is that of the caller.
func Violate(invariant, format string, args ...any) error {
	v := &Violation{Invariant: invariant, Check: callingCheck(), Detail: fmt.Sprintf(format, args...)}
	v.Subject.add(args)
	return v
}

// About adds to the subject of err, if that is a violation, and returns err.
func About(err error, subjects ...any) error {
	if v, ok := errors.AsType[*Violation](err); ok {
		v.Subject.add(subjects)
	}
	return err
}

func (s *Subject) add(args []any) {
	for _, arg := range args {
		switch arg := arg.(type) {
		case Named:
			arg.AddTo(s)
		case base.Key:
			if s.Key.Topic == "" {
				s.Key = arg
			}
		}
	}
}

// callingCheck returns the name of the check that has called Violate. It passes over methods named
// fail, which only forward their arguments.
func callingCheck() string {
	var pcs [4]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(3, pcs[:])])
	for {
		f, more := frames.Next()
		if !more || !strings.HasSuffix(f.Function, ".fail") {
			dir, file := path.Split(f.File)
			return path.Base(dir) + "/" + strings.TrimSuffix(file, ".go")
		}
	}
}
