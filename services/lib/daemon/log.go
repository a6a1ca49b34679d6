package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/internal/etcdlog"
	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// The log formats.
const (
	// LogText is slog's key=value format.
	LogText = "text"
	// LogJSON is etcd's JSON format.
	LogJSON = "json"
	// LogConsole is etcd's tab-separated format.
	LogConsole = "console"
)

// parseLevel accepts the level names of etcd and of slog, in any case.
func parseLevel(name string) (slog.Level, error) {
	switch strings.ToLower(name) {
	case "":
		return slog.LevelInfo, nil
	case "warning":
		return slog.LevelWarn, nil
	case "dpanic", "panic", "fatal":
		return etcdlog.LevelFatal, nil
	}
	var level slog.Level
	if level.UnmarshalText([]byte(name)) != nil {
		return 0, fmt.Errorf("--log-level=%s: not a level; use debug, info, warn, error, panic or fatal", name)
	}
	return level, nil
}

// LogFlags are the log settings that every server has.
type LogFlags struct {
	// Level is the lowest level that is logged; empty is info.
	Level string
	// Format is LogText, LogJSON or LogConsole; empty is LogText.
	Format string
}

// AddFlags adds --log-level, with the given default, and --log-format.
func (f *LogFlags) AddFlags(fs *pflag.FlagSet, level string) {
	fs.StringVar(&f.Level, "log-level", level, "lowest level that is logged: debug, info, warn, error, panic or fatal")
	fs.StringVar(&f.Format, "log-format", LogText, "log format: text, or etcd's json or console")
	settings.Caseless.Mark(fs, "log-level", "log-format")
}

// Validate reports an unknown level and an unknown format.
func (f *LogFlags) Validate() error {
	_, err := parseLevel(f.Level)
	switch f.Format {
	case "", LogText, LogJSON, LogConsole:
		return err
	}
	return errors.Join(err, fmt.Errorf("--log-format=%s: unknown log format; use json, console or text", f.Format))
}

// Text reports whether the format is LogText.
func (f *LogFlags) Text() bool { return f.Format == "" || f.Format == LogText }

// New returns a logger that writes each record to out in one call, without the passwords of URLs. The flags must be
// valid.
//
// Until ctx ends, every SIGHUP sets the level that readLevel returns. If readLevel is nil, SIGHUP ends the process.
func (f *LogFlags) New(ctx context.Context, out io.Writer, readLevel func() (string, error)) *slog.Logger {
	level := new(slog.LevelVar)
	initial, _ := parseLevel(f.Level)
	level.Set(initial)
	out = passwordFilter{out}
	var log *slog.Logger
	switch {
	case f.Text():
		log = slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: level, ReplaceAttr: nameFatal}))
	case f.Format == LogConsole:
		log = slog.New(etcdlog.NewConsoleHandler(out, level))
	default:
		log = slog.New(etcdlog.NewJSONHandler(out, level))
	}
	if readLevel != nil {
		hangup := make(chan os.Signal, 1)
		signal.Notify(hangup, syscall.SIGHUP)
		go reloadLevel(ctx, hangup, log, level, readLevel)
	}
	return log
}

// passwordFilter hides the passwords of the URLs in each record. Peer URLs can have passwords, and appear in
// the errors of many packages and libraries.
type passwordFilter struct{ out io.Writer }

func (f passwordFilter) Write(record []byte) (int, error) {
	if _, err := io.WriteString(f.out, keytext.HidePasswords(string(record))); err != nil {
		return 0, err
	}
	return len(record), nil
}

// Run calls serve with a queued logger on standard error, which also receives the output of libraries. Unless
// the format is text, Run logs the error of serve, so that standard error holds only log records.
func (f *LogFlags) Run(ctx context.Context, readLevel func() (string, error), serve func(*slog.Logger) error) (err error) {
	log, flush := f.NewQueued(ctx, os.Stderr, readLevel)
	defer func() {
		if !flush() && err != nil {
			err = LoggedError{err} // printing it would keep the process from exiting
		}
	}()
	SetDefaultLog(log)
	err = serve(log)
	if err == nil || f.Text() {
		return err
	}
	LogFatal(log, err)
	return LoggedError{err}
}

// LogFatal logs the error that ends the process.
func LogFatal(log *slog.Logger, err error) {
	log.Log(context.Background(), etcdlog.LevelFatal, "the server failed and exits", "err", err)
}

// LoggedError wraps an error that the user has already seen in the log. Main does not print it again.
type LoggedError struct{ Err error }

func (e LoggedError) Error() string { return e.Err.Error() }

// Unwrap returns the logged error.
func (e LoggedError) Unwrap() error { return e.Err }

// nameFatal replaces slog's name for etcdlog.LevelFatal, "ERROR+4".
func nameFatal(_ []string, a slog.Attr) slog.Attr {
	if a.Key == slog.LevelKey && a.Value.Any() == etcdlog.LevelFatal {
		a.Value = slog.StringValue("FATAL")
	}
	return a
}

func reloadLevel(ctx context.Context, hangup chan os.Signal, log *slog.Logger, level *slog.LevelVar, read func() (string, error)) {
	defer signal.Stop(hangup)
	for {
		select {
		case <-ctx.Done():
			return
		case <-hangup:
		}
		var next slog.Level
		name, err := read()
		if err == nil {
			next, err = parseLevel(name)
		}
		if err != nil {
			log.Error("reloading the log level failed; the level is unchanged", "err", err)
			continue
		}
		level.Set(next)
		// The confirmation must be visible at the new level, but must not look like the end of the process.
		log.Log(ctx, min(max(next, slog.LevelInfo), slog.LevelError), "reloaded the log level from the configuration file", "level", next)
	}
}

// NewLog is the logger of a process: text on stderr.
func NewLog(level string) *slog.Logger {
	return NewReloadedLog(context.Background(), level, nil)
}

// NewReloadedLog is NewLog with a level that read gives anew at every SIGHUP
// until ctx ends. With a nil read the level stays and SIGHUP ends the process.
func NewReloadedLog(ctx context.Context, level string, read func() (string, error)) *slog.Logger {
	return (&LogFlags{Level: level}).New(ctx, os.Stderr, read)
}
