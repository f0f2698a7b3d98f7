package metaraft

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	hraft "github.com/hashicorp/raft"
)

// logger forwards hashicorp/raft's logs at debug level, because it reports routine elections as
// info and warnings. The store logs what an operator needs itself.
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

// readable formats hclog's lazily formatted values for slog.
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
	return &logger{to: l.to.With(readable(args)...), name: l.name, args: slices.Concat(l.args, args)}
}

func (l *logger) Named(name string) hclog.Logger {
	if l.name != "" {
		name = l.name + "." + name
	}
	return l.ResetNamed(name)
}

func (l *logger) ResetNamed(name string) hclog.Logger { return &logger{l.to, name, l.args} }

// SetLevel does nothing: the slog handler owns the level.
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

// noLeaderWarning is how long the store may go without a leader before it logs a warning. It is
// longer than a normal election.
const noLeaderWarning = 5 * time.Second

// stateLogger holds the state for logging leader changes, loss of the leader and unresponsive
// members. Nothing is logged on a single node.
type stateLogger struct {
	instance *instance
	leader   hraft.ServerID          // the last one logged
	warned   bool                    // the lack of a leader has been logged
	silent   map[hraft.ServerID]bool // members logged as not responding
}

// logStateChanges logs Raft state changes until the instance stops.
func (in *instance) logStateChanges() {
	seen := make(chan hraft.Observation, 64)
	o := hraft.NewObserver(seen, false, nil)
	in.raft.RegisterObserver(o)
	defer in.raft.DeregisterObserver(o)
	sl := &stateLogger{instance: in, silent: map[hraft.ServerID]bool{}}
	since := time.NewTimer(noLeaderWarning)
	defer since.Stop()
	for {
		select {
		case o := <-seen:
			if sl.observe(o.Data) {
				since.Reset(noLeaderWarning)
			}
		case <-since.C:
			sl.logLeader()
		case <-in.closing:
			return
		}
	}
}

// observe handles an observation from hashicorp/raft and reports whether the leader changed.
func (sl *stateLogger) observe(what any) bool {
	switch v := what.(type) {
	case hraft.LeaderObservation:
		if v.LeaderID != "" {
			sl.logLeader()
		}
		return true
	case hraft.FailedHeartbeatObservation:
		if !sl.silent[v.PeerID] && time.Since(v.LastContact) > noLeaderWarning {
			sl.silent[v.PeerID] = true
			sl.instance.config.Logger.Warn("metastore: member is not responding",
				"member", nodeOf(v.PeerID))
		}
	case hraft.ResumedHeartbeatObservation:
		if sl.silent[v.PeerID] {
			delete(sl.silent, v.PeerID)
			sl.instance.config.Logger.Info("metastore: member is responding again",
				"member", nodeOf(v.PeerID))
		}
	}
	return false
}

// logLeader logs the current leader if it has changed.
func (sl *stateLogger) logLeader() {
	if sl.instance.voters() < 2 {
		return
	}
	_, id := sl.instance.raft.LeaderWithID()
	switch {
	case id == "" && !sl.warned && !sl.instance.isExcluded():
		sl.warned = true
		sl.instance.config.Logger.Warn("metastore: no leader: " +
			"topics and users cannot be changed until a majority is connected; " + adviceNoMajority)
	case id != "" && (sl.warned || id != sl.leader):
		sl.warned = false
		sl.leader = id
		sl.instance.config.Logger.Info("metastore: leader elected",
			"member", nodeOf(id), "addr", sl.instance.locate(id))
	}
}

// isExcluded reports whether this server has been removed, or a leader refuses it. It then hears
// from no leader although the cluster is healthy, and the joiner logs the real reason.
func (in *instance) isExcluded() bool {
	if obstacle := in.obstacle.Load(); obstacle != nil && errors.Is(*obstacle, errRejected) {
		return true
	}
	node, volume := splitID(in.id)
	m, _ := in.store.State().Member(node)
	return m.Removed && m.Volume == volume
}
