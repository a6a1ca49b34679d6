package trust

import (
	"errors"
	"log/slog"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// warned maps a warning to its last cause. Every listener and every handshake reads the same files.
var warned sync.Map

type warning struct {
	log  *slog.Logger
	path string
}

// Warn logs why a file does not have its full effect, unless that cause was the last one. A nil cause resets the file.
func Warn(log *slog.Logger, path string, cause error) {
	if cause == nil || path == "" {
		warned.Delete(warning{log, path})
		return
	}
	last, _ := warned.Swap(warning{log, path}, cause.Error())
	if last != cause.Error() {
		log.Warn("a certificate, key or revocation file does not have its full effect", "path", path, "err", cause)
	}
}

// WarnUnused logs for each file of info that it has no effect.
func WarnUnused(log *slog.Logger, info transport.TLSInfo, cause string) {
	for _, path := range filesOf(info) {
		Warn(log, path, errors.New(cause))
	}
}
