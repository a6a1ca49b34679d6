package daemon

import (
	"context"
	"log/slog"
	"os"
	"sync"
	"time"

	systemd "github.com/coreos/go-systemd/v22/daemon"
)

// notifyTimeout limits the wait for a service manager that does not read its socket.
const notifyTimeout = 2 * time.Second

// Notifier reports the state of the process to the service manager at NOTIFY_SOCKET, as units of Type=notify
// require. It does nothing if the variable is not set.
type Notifier struct {
	log      *slog.Logger
	mu       sync.Mutex
	stopping bool
}

// NewNotifier returns a Notifier that calls Stopping when ctx ends. The caller must also call Stopping before the
// process exits, which waits until the message is sent.
func NewNotifier(ctx context.Context, log *slog.Logger) *Notifier {
	n := &Notifier{log: log}
	context.AfterFunc(ctx, n.Stopping)
	return n
}

// Ready sends READY=1, unless the process is already stopping.
func (n *Notifier) Ready() { n.send(systemd.SdNotifyReady) }

// Stopping sends STOPPING=1 once.
func (n *Notifier) Stopping() { n.send(systemd.SdNotifyStopping) }

func (n *Notifier) send(state string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopping {
		return
	}
	n.stopping = state == systemd.SdNotifyStopping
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
