package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	systemd "github.com/coreos/go-systemd/v22/daemon"
)

const (
	// notifyTimeout limits the wait for a service manager that does not read its socket.
	notifyTimeout = 2 * time.Second
	// extendInterval is the shortest time between two extensions of the start timeout, and before the first one.
	extendInterval = 5 * time.Second
	// extension is the time that each of them requests. It outlasts an election and a request that times out.
	extension = 5 * time.Minute
)

// Notifier reports the state of the process to the service manager at NOTIFY_SOCKET, as units of Type=notify
// require. It does nothing if the variable is not set.
type Notifier struct {
	log      *slog.Logger
	mu       sync.Mutex
	stopping bool
	ready    bool
	// extended is the time of the last extension, or of NewNotifier.
	extended time.Time
}

// NewNotifier returns a Notifier that calls Stopping when ctx ends. The caller must also call Stopping before the
// process exits, which waits until the message is sent.
func NewNotifier(ctx context.Context, log *slog.Logger) *Notifier {
	n := &Notifier{log: log, extended: time.Now()}
	context.AfterFunc(ctx, n.Stopping)
	return n
}

// Ready sends READY=1, unless the process is already stopping.
func (n *Notifier) Ready() { n.send(systemd.SdNotifyReady) }

// Stopping sends STOPPING=1 once.
func (n *Notifier) Stopping() { n.send(systemd.SdNotifyStopping) }

type notifierKey struct{}

// Context returns a context through which ExtendStart finds n.
func (n *Notifier) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, notifierKey{}, n)
}

// ExtendStart asks the service manager not to kill the process for a slow start. A daemon calls it whenever its
// start has made progress. It does nothing after Ready, or if ctx has no Notifier.
func ExtendStart(ctx context.Context) {
	n, ok := ctx.Value(notifierKey{}).(*Notifier)
	if ok && n.claimExtension() {
		n.send(fmt.Sprint("EXTEND_TIMEOUT_USEC=", extension.Microseconds()))
	}
}

// claimExtension reports whether an extension is due, and records it.
func (n *Notifier) claimExtension() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ready || time.Since(n.extended) < extendInterval {
		return false
	}
	n.extended = time.Now()
	return true
}

func (n *Notifier) send(state string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopping {
		return
	}
	n.stopping = state == systemd.SdNotifyStopping
	n.ready = n.ready || state == systemd.SdNotifyReady
	sent := make(chan error, 1)
	go func() {
		_, err := systemd.SdNotify(false, state)
		sent <- err
	}()
	var err error
	select {
	case err = <-sent:
	case <-time.After(notifyTimeout):
		err = os.ErrDeadlineExceeded
	}
	if err != nil {
		n.log.Warn("notifying systemd failed", "state", state, "err", err)
	}
}
