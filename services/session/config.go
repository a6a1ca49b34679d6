package session

import (
	"time"

	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// Config is what a Session needs. Zero limits take their defaults.
type Config struct {
	// Owner is the stable name of who writes. A second session of the same
	// owner closes the first.
	Owner string
	// Caller has the commands whose context names nobody; the zero value is the
	// daemon itself, whom everything is allowed.
	Caller auth.Caller

	// CommandBytesMax is the largest body of a command, except a gateway's registration; default 8 MiB.
	CommandBytesMax int
	// PayloadBytesMax and PayloadCommandsMax bound what is sent as one log
	// entry; a single command may exceed the bytes. Defaults 1 MiB and 2048.
	PayloadBytesMax    int
	PayloadCommandsMax int
	// InflightPayloadsMax is the number of payloads in flight at which further commands are batched. If commits
	// take long, the session sends more payloads (see Session.WindowBytes). Default 4.
	InflightPayloadsMax int
	// InflightCommandsMax and InflightBytesMax bound the commands that are sent
	// and not answered; a single command may exceed the bytes. Defaults 16384
	// and 32 MiB.
	InflightCommandsMax int
	InflightBytesMax    int
	// QueueCommandsMax and QueueBytesMax bound the commands that wait to be
	// sent; beyond them Propose refuses. Defaults 65536 and 128 MiB.
	QueueCommandsMax int
	QueueBytesMax    int
	// OutcomeBytesMax is the largest response that a store may send; 0 leaves the limit to the store. A command with a larger
	// response is applied, and fails with errs.ErrOutcomeTooLarge.
	OutcomeBytesMax int64

	// StallAfter is how long commands in flight may lack any outcome before the session reads the next store. The
	// default is cluster.Patience. If commits take long, the session adds the shortest recent commit time. After
	// stallRenewals such periods, the commands are proposed again on a new stream. Each further pause is twice as long.
	StallAfter time.Duration
	// RetryMin and RetryMax bound the pause after a refused stream. Defaults
	// 10 ms and 500 ms. A change of the directory ends any pause.
	RetryMin, RetryMax time.Duration
	// CloseTimeout bounds what Run does after its context ended: waiting for
	// outcomes and closing the session. Default 1 s.
	CloseTimeout time.Duration
}

// stallTicks is the number of checks for a stalled store within StallAfter.
const stallTicks = 4

// stallRenewals is how many stores' silence makes the session propose again.
const stallRenewals = 3

func (c *Config) setDefaults() {
	for _, limit := range []struct {
		value   *int
		initial int
	}{
		{&c.CommandBytesMax, 8 << 20},
		{&c.PayloadBytesMax, 1 << 20},
		{&c.PayloadCommandsMax, 2048},
		{&c.InflightPayloadsMax, 4},
		{&c.InflightCommandsMax, 16384},
		{&c.InflightBytesMax, 32 << 20},
		{&c.QueueCommandsMax, 65536},
		{&c.QueueBytesMax, 128 << 20},
	} {
		if *limit.value <= 0 {
			*limit.value = limit.initial
		}
	}
	for _, limit := range []struct {
		value   *time.Duration
		initial time.Duration
	}{
		{&c.StallAfter, cluster.Patience},
		{&c.RetryMin, 10 * time.Millisecond},
		{&c.RetryMax, 500 * time.Millisecond},
		{&c.CloseTimeout, time.Second},
	} {
		if *limit.value <= 0 {
			*limit.value = limit.initial
		}
	}
}
