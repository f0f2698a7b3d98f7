package raft

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"

	"github.com/hashicorp/go-hclog"
)

// logger turns the log lines of the library into debug lines, whatever their level. The library
// reports ordinary elections as info and warnings. The store itself logs what an operator needs.
type logger struct {
	to   *slog.Logger
	name string
	args []any
}

var _ hclog.Logger = (*logger)(nil)

func newLogger(to *slog.Logger) hclog.Logger { return &logger{to: to} }

func (l *logger) Log(level hclog.Level, msg string, args ...any) {
	if level == hclog.Off || !l.enabled() {
		return
	}
	if l.name != "" {
		msg = l.name + ": " + msg
	}
	l.to.Debug("raft: "+msg, readable(args)...)
}

// readable returns names and values, with the values in readable form.
func readable(args []any) []any {
	out := make([]any, len(args))
	for i, a := range args {
		switch v := a.(type) {
		case hclog.Format:
			if format, ok := v[0].(string); ok {
				a = fmt.Sprintf(format, v[1:]...)
			}
		case fmt.Stringer:
			a = v.String()
		}
		out[i] = a
	}
	return out
}

func (l *logger) Trace(msg string, args ...any) { l.Log(hclog.Trace, msg, args...) }
func (l *logger) Debug(msg string, args ...any) { l.Log(hclog.Debug, msg, args...) }
func (l *logger) Info(msg string, args ...any)  { l.Log(hclog.Info, msg, args...) }
func (l *logger) Warn(msg string, args ...any)  { l.Log(hclog.Warn, msg, args...) }
func (l *logger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }

func (l *logger) enabled() bool { return l.to.Enabled(context.Background(), slog.LevelDebug) }

func (l *logger) IsTrace() bool { return l.enabled() }
func (l *logger) IsDebug() bool { return l.enabled() }
func (l *logger) IsInfo() bool  { return l.enabled() }
func (l *logger) IsWarn() bool  { return l.enabled() }
func (l *logger) IsError() bool { return l.enabled() }

func (l *logger) ImpliedArgs() []any { return l.args }
func (l *logger) Name() string       { return l.name }

func (l *logger) With(args ...any) hclog.Logger {
	return &logger{l.to.With(readable(args)...), l.name, append(append([]any{}, l.args...), args...)}
}

func (l *logger) Named(name string) hclog.Logger {
	if l.name != "" {
		name = l.name + "." + name
	}
	return l.ResetNamed(name)
}

func (l *logger) ResetNamed(name string) hclog.Logger { return &logger{l.to, name, l.args} }

// SetLevel does nothing: the handler of slog has the level.
func (l *logger) SetLevel(hclog.Level) {}

func (l *logger) GetLevel() hclog.Level {
	if l.enabled() {
		return hclog.Trace
	}
	return hclog.Off
}

func (l *logger) StandardLogger(*hclog.StandardLoggerOptions) *log.Logger {
	return slog.NewLogLogger(l.to.Handler(), slog.LevelDebug)
}

func (l *logger) StandardWriter(o *hclog.StandardLoggerOptions) io.Writer {
	return l.StandardLogger(o).Writer()
}
