package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"narad/cmd/narad/internal/config"
	"narad/cmd/narad/internal/observe"
	"narad/env/vfs"
)

// serve runs a server until a signal. It replaces a.stderr by a buffered output that drops lines,
// so that a slow reader of the log never delays the server.
func (a *app) serve(c *config.Loaded, shownDir string) error {
	a.log = observe.NewOutput(a.stderr, func(to io.Writer, lines uint64) {
		newLogger(to, c.Log).Warn("dropped log lines because the reader of the log has ended "+
			"or is too slow",
			"lines", lines)
	})
	a.stderr = a.log
	log.SetOutput(a.log) // libraries use the standard logger
	n := &daemon{
		config: c, shownDir: shownDir, logger: newLogger(a.stderr, c.Log), logDropped: a.log.Dropped,
		version: version(), started: time.Now(),
	}
	for _, w := range c.Warnings {
		n.logger.Warn("configuration: " + w)
	}
	ownFiles()
	ctx, stop := a.untilSignal(n.logger)
	defer stop()
	err := n.run(ctx)
	if err == nil {
		n.logger.Info("stopped; consumer state is durable")
	}
	return err
}

// newLogger returns a logger with the level and the format of the configuration.
func newLogger(to io.Writer, c config.Log) *slog.Logger {
	var level slog.Level
	if err := level.UnmarshalText([]byte(c.Level)); err != nil {
		panic(err) // config.Load has checked the level
	}
	options := &slog.HandlerOptions{Level: level}
	if c.Format == "text" {
		return slog.New(slog.NewTextHandler(to, options))
	}
	return slog.New(slog.NewJSONHandler(to, options))
}

// listen opens all listeners of the node.
func (n *daemon) listen() (err error) {
	forPeers := n.config.Cluster.Addr
	if n.config.Cluster.Lone() {
		forPeers = ""
	}
	for _, l := range []struct {
		addr string
		into *net.Listener
	}{
		{n.config.HTTP.Addr, &n.listeners.main},
		{forPeers, &n.listeners.peers},
		{n.config.HTTP.MetricsAddr, &n.listeners.metrics},
		{n.config.HTTP.PprofAddr, &n.listeners.pprof},
	} {
		if l.addr == "" {
			continue
		}
		ln, err := net.Listen("tcp", l.addr)
		if errors.Is(err, syscall.EADDRINUSE) {
			return fmt.Errorf("the address %s is in use by another process", l.addr)
		}
		if err != nil {
			return fmt.Errorf("cannot listen: %w", err)
		}
		*l.into = ln
		// Usually the HTTP server has closed the listener already, so ignore the error.
		n.onClose("", func() error { ln.Close(); return nil })
	}
	return nil
}

// openError explains an error of the data directory. It shows the path as the user has written it.
func (n *daemon) openError(err error) error {
	switch {
	case errors.Is(err, context.Canceled):
		return err
	case errors.Is(err, vfs.ErrLocked):
		return fmt.Errorf("the data directory %s is in use by another narad process", n.shownDir)
	case isAbout(err, n.config.Storage.DataDir) &&
		(errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS)):
		return fmt.Errorf("cannot write to the data directory %s: %w", n.shownDir, cause(err))
	case errors.Is(err, syscall.ENOTDIR):
		return fmt.Errorf("the data directory %s, or a part of its path, is not a directory", n.shownDir)
	}
	text := strings.ReplaceAll(err.Error(), n.config.Storage.DataDir, n.shownDir)
	if errors.Is(err, fs.ErrPermission) {
		text += "; the user that runs the server must own all files in the directory"
	}
	return fmt.Errorf("cannot open the data directory %s: %s", n.shownDir, text)
}

// isAbout reports whether an error concerns the path itself, not a file below it.
func isAbout(err error, path string) bool {
	var at *fs.PathError
	return errors.As(err, &at) && filepath.Clean(at.Path) == filepath.Clean(path)
}

// cause returns the error without its path.
func cause(err error) error {
	var path *fs.PathError
	if errors.As(err, &path) {
		return path.Err
	}
	return err
}
