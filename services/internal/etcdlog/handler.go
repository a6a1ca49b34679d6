package daemon

import (
	"context"
	"io"
	"log/slog"
	"runtime"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/client/pkg/v3/logutil"
)

// etcdKeys renames attributes. etcd logs errors as "error". The other keys belong to the record itself, and a
// JSON parser would let an attribute of the same name replace the record's value.
var etcdKeys = map[string]string{
	"err": "error", "level": "attr-level", "ts": "attr-ts", "caller": "attr-caller", "msg": "attr-msg",
}

// etcdHandler is a slog.Handler that encodes records with etcd's own encoder settings. Groups become dotted keys.
type etcdHandler struct {
	core   zapcore.Core
	level  slog.Leveler
	prefix string // the open groups, each followed by a dot
}

func newEtcdHandler(format string, out io.Writer, level slog.Leveler) etcdHandler {
	newEncoder := zapcore.NewJSONEncoder
	if format == LogConsole {
		newEncoder = zapcore.NewConsoleEncoder
	}
	encoder := newEncoder(logutil.DefaultZapLoggerConfig.EncoderConfig)
	return etcdHandler{core: zapcore.NewCore(encoder, zapcore.Lock(zapcore.AddSync(out)), zapcore.DebugLevel), level: level}
}

// Enabled implements slog.Handler.
func (h etcdHandler) Enabled(_ context.Context, level slog.Level) bool {
	return level >= h.level.Level()
}

// Handle implements slog.Handler.
func (h etcdHandler) Handle(_ context.Context, r slog.Record) error {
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
func (h etcdHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.core = h.core.With(appendFields(nil, h.prefix, attrs...))
	return h
}

// WithGroup implements slog.Handler.
func (h etcdHandler) WithGroup(name string) slog.Handler {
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
	case level >= levelFatal:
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
