// Package etcdlog writes slog records in etcd's JSON and console formats, so that tools that parse etcd's
// log can parse Quartet's. Package daemon selects the format.
package etcdlog

import (
	"context"
	"io"
	"log/slog"
	"runtime"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/client/pkg/v3/logutil"
)

// LevelFatal is the level of the error that ends the process. No log level hides it.
const LevelFatal = slog.LevelError + 4

// etcdKeys renames attributes. etcd logs errors as "error". The other keys belong to the record itself, and a
// JSON parser would let an attribute of the same name replace the record's value.
var etcdKeys = map[string]string{
	"err": "error", "level": "attr-level", "ts": "attr-ts", "caller": "attr-caller", "msg": "attr-msg",
}

// handler is a slog.Handler that encodes records with etcd's own encoder settings. Groups become dotted keys.
type handler struct {
	core   zapcore.Core
	level  slog.Leveler
	prefix string // the open groups, each followed by a dot
}

// NewJSONHandler returns a handler for etcd's --log-format=json.
func NewJSONHandler(out io.Writer, level slog.Leveler) slog.Handler {
	return newHandler(zapcore.NewJSONEncoder, out, level)
}

// NewConsoleHandler returns a handler for etcd's --log-format=console.
func NewConsoleHandler(out io.Writer, level slog.Leveler) slog.Handler {
	return newHandler(zapcore.NewConsoleEncoder, out, level)
}

func newHandler(newEncoder func(zapcore.EncoderConfig) zapcore.Encoder, out io.Writer, level slog.Leveler) handler {
	encoder := newEncoder(logutil.DefaultZapLoggerConfig.EncoderConfig)
	return handler{core: zapcore.NewCore(encoder, zapcore.Lock(zapcore.AddSync(out)), zapcore.DebugLevel), level: level}
}

// Enabled implements slog.Handler.
func (h handler) Enabled(_ context.Context, level slog.Level) bool {
	return level >= h.level.Level()
}

// Handle implements slog.Handler.
func (h handler) Handle(_ context.Context, r slog.Record) error {
	frame, _ := runtime.CallersFrames([]uintptr{r.PC}).Next()
	fields := make([]zapcore.Field, 0, r.NumAttrs())
	r.Attrs(func(a slog.Attr) bool {
		fields = appendFields(fields, h.prefix, a)
		return true
	})
	caller := zapcore.EntryCaller{Defined: true, File: frame.File, Line: frame.Line}
	return h.core.Write(zapcore.Entry{Level: zapLevel(r.Level), Time: r.Time, Message: r.Message, Caller: caller}, fields)
}

// WithAttrs implements slog.Handler.
func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.core = h.core.With(appendFields(nil, h.prefix, attrs...))
	return h
}

// WithGroup implements slog.Handler.
func (h handler) WithGroup(name string) slog.Handler {
	h.prefix = groupPrefix(h.prefix, name)
	return h
}

func groupPrefix(prefix, group string) string {
	if group == "" {
		return prefix
	}
	return prefix + group + "."
}

func appendFields(fields []zapcore.Field, prefix string, attrs ...slog.Attr) []zapcore.Field {
	for _, a := range attrs {
		value, key := a.Value.Resolve(), prefix+a.Key
		if renamed, ok := etcdKeys[key]; ok {
			key = renamed
		}
		switch {
		case value.Kind() == slog.KindGroup:
			fields = appendFields(fields, groupPrefix(prefix, a.Key), value.Group()...)
		case a.Key != "":
			fields = append(fields, zap.Any(key, value.Any()))
		}
	}
	return fields
}

func zapLevel(level slog.Level) zapcore.Level {
	switch {
	case level >= LevelFatal:
		return zapcore.FatalLevel
	case level >= slog.LevelError:
		return zapcore.ErrorLevel
	case level >= slog.LevelWarn:
		return zapcore.WarnLevel
	case level >= slog.LevelInfo:
		return zapcore.InfoLevel
	}
	return zapcore.DebugLevel
}
