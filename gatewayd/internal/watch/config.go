package watch

import "time"

// Config bounds the service. DefaultConfig has the defaults.
type Config struct {
	// RingBytesMax bounds the recent events kept in memory. Watchers further
	// behind read history from a store. Default 64 MiB.
	RingBytesMax int
	// OutboxBytesMax bounds what waits for one client's stream. A response that
	// is larger goes out alone. Default 2 MiB.
	OutboxBytesMax int
	// HistoryReadersMax bounds the cohorts that catch up at a time. Default 4.
	HistoryReadersMax int
	// RevisionBytesMax bounds the events of one revision that a cohort keeps in memory. Beyond it they are
	// streamed to the watchers in fragments. Default 512 MiB.
	RevisionBytesMax int
	// HistoryRetry is the pause after a failed read of history. Default 100 ms.
	HistoryRetry time.Duration
	// ProgressInterval is the time between progress notifications of a watcher
	// that asked for them, plus up to a tenth. Default 10 min, at least 100 ms.
	ProgressInterval time.Duration
	// ProgressOnHandover sends a progress response to every quiet watcher of clientv3 before its stream is handed over.
	// Otherwise only the watchers that have asked for progress get one.
	ProgressOnHandover bool
	// RequestBytesMax is the largest request that a client may send. A response
	// of this and 512 KiB more is cut in pieces for those who asked. Default
	// 1.5 MiB.
	RequestBytesMax int
}

// Limits that are part of the contract or need no knob.
const (
	// catchUpRevisionsMax bounds the revisions in one response to a watcher
	// that is behind, as etcd does.
	catchUpRevisionsMax = 1000
	// catchUpBytesMax ends such a response early, at the end of a revision.
	catchUpBytesMax = 512 << 10
	// readRevisionsMax bounds what a cohort reads before cohorts are formed
	// anew.
	readRevisionsMax = 20_000
	// inlineEntriesMax bounds the entries that the hub itself walks to bring a
	// watcher from the ring up to current.
	inlineEntriesMax = 512
	// fragmentOverheadBytes is what etcd adds to its limit of a request.
	fragmentOverheadBytes = 512 << 10
	// readyWaitMax is how long a stream of clientv3 waits for a gateway that has no change feed yet.
	readyWaitMax = 3 * time.Second
	// tickMax is the pace of the hub's timers.
	tickMax = 100 * time.Millisecond
)

// DefaultConfig returns the defaults.
func DefaultConfig() Config {
	return Config{
		RingBytesMax:      64 << 20,
		OutboxBytesMax:    2 << 20,
		HistoryReadersMax: 4,
		RevisionBytesMax:  512 << 20,
		HistoryRetry:      100 * time.Millisecond,
		ProgressInterval:  10 * time.Minute,
		RequestBytesMax:   1536 << 10,
	}
}
