// Package quota monitors the size of a store and its free disk space, and raises and clears the
// member's NOSPACE alarm.
//
// The monitor raises the alarm when the keys and their retained history exceed the quota, or when the
// free disk space falls below the reserve. The alarm is replicated through the Raft log. While it is
// raised, the cluster rejects requests that add data, but accepts deletes and compactions.
//
// As in etcd, the quota raises the alarm only because of a write. After a disarm or a start, the alarm stays off
// until a gateway refuses a write (CheckQuota) or the store applies a put. The disk reserve raises the alarm again at
// once, because a full disk would stop the member.
//
// In the last tenth of the quota, the monitor asks proposers to delay each write by up to delayMax.
// This gives a compaction time to free space before the alarm is raised.
//
// Unless KeepAlarm is set, the monitor clears its alarm after there has been enough space for
// disarmGrace. Enough space means that the data is below 90% of the quota and that 1.5 times the
// reserve is free. The margin keeps the alarm from flapping.
//
// The package starts no goroutine.
package quota

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// The monitor checks the space at everyNearLimit if there is a quota, or if the disk is within
	// nearBytes of its reserve. Fast writers would otherwise use up the reserve between two checks.
	everyNearLimit = 100 * time.Millisecond
	every          = time.Second
	nearBytes      = 1 << 30
	// retryPause is the longest wait after an announcement that failed.
	retryPause = time.Second
)

// disarmGrace is how long an alarm stays raised once there is enough space. Scripts written for etcd
// compact, defragment and then run "alarm disarm", which prints only the alarms that are still raised.
const disarmGrace = 10 * time.Second

// delayMax is how long each write is put off when the quota is taken. It begins with nothing
// at the low-water mark, below which the alarm would be lowered.
const delayMax = 100 * time.Millisecond

// Config of a Monitor.
type Config struct {
	// QuotaBytes bounds the data; 0 is no bound.
	QuotaBytes int64
	// ReserveBytes is what the disk must have left; 0 does not look at the disk.
	ReserveBytes int64
	// KeepAlarm leaves lowering the alarm to people, as etcd does.
	KeepAlarm bool
}

// Monitor of one store.
type Monitor struct {
	Config
	Clock clock.Clock
	Log   *slog.Logger
	// Data is what the quota bounds, Free what the disk has left.
	Data func() int64
	Free func() (int64, error)
	// Grown reports whether the store has applied a put since its start and since the last disarm.
	Grown func() bool
	// Delay is told how long writers should wait.
	Delay func(time.Duration)
	// Ready reports whether the member's ID is known and the store has replayed the local log. Raised reports whether
	// the member's alarm is raised.
	Ready, Raised func() bool
	// Current reports whether the store has applied everything that the cluster had committed when the store started.
	// The local log may have lacked some of that.
	Current func(ctx context.Context) bool
	// Announce raises or lowers it, for everybody.
	Announce func(ctx context.Context, raise bool) error

	// short is true while the alarm is this Monitor's to clear.
	short          bool
	begun, current bool
	// An alarm that appears before adoptsUntil may come from an earlier process, so it counts as this Monitor's. That time
	// is a while after the store is current, because the proposal may have been in flight.
	adoptsUntil time.Duration
	// scarceAt is when the space was last found not to be ample.
	scarceAt time.Duration
	// near is true if the disk was within nearBytes of its reserve at the last check.
	near bool
	// reported is true if CheckQuota has found the quota exceeded since the last check.
	reported atomic.Bool
}

// CheckQuota reports whether the data exceeds the quota. The caller may then raise the member's alarm, which the monitor
// clears like its own. CheckQuota is safe for concurrent use.
func (m *Monitor) CheckQuota() bool {
	if m.QuotaBytes <= 0 || m.Data() <= m.QuotaBytes {
		return false
	}
	m.reported.Store(true)
	return true
}

// Run checks the space until ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	interval := m.interval()
	tick := m.Clock.Ticker(interval)
	defer func() { tick.Stop() }()
	for {
		if err := m.look(ctx); err != nil && ctx.Err() == nil {
			m.Log.Warn("updating the NOSPACE alarm failed; retrying", "err", err)
			pause := m.Clock.Ticker(retryPause)
			select {
			case <-pause.C():
			case <-ctx.Done():
			}
			pause.Stop()
		}
		if next := m.interval(); next != interval {
			tick.Stop()
			interval, tick = next, m.Clock.Ticker(next)
		}
		select {
		case <-tick.C():
		case <-ctx.Done():
			return nil
		}
	}
}

// interval returns the time between two checks.
func (m *Monitor) interval() time.Duration {
	if m.QuotaBytes > 0 || m.near {
		return everyNearLimit
	}
	return every
}

// look checks the space once, and raises or clears the alarm.
func (m *Monitor) look(ctx context.Context) error {
	if !m.begun {
		if !m.Ready() {
			m.near = m.ReserveBytes > 0 // writes may begin at any moment
			m.Delay(m.delay(m.Data()))
			return nil
		}
		m.begun, m.scarceAt = true, m.Clock.Now()
	}
	if !m.current {
		m.current, m.adoptsUntil = m.Current(ctx), m.Clock.Now()+disarmGrace
	}
	if m.Clock.Now() < m.adoptsUntil {
		m.short = m.short || m.Raised()
	}
	// The alarm is read first. Otherwise the size from before a compaction could be combined with
	// the disarm that followed it, and the alarm would be raised again.
	raised := m.Raised()
	data, free, err := m.Data(), int64(0), error(nil)
	m.Delay(m.delay(data))
	if m.ReserveBytes > 0 {
		if free, err = m.Free(); err != nil {
			return err
		}
		m.near = free-m.ReserveBytes < nearBytes
	}
	now := m.Clock.Now()
	if !m.ample(data, free) {
		m.scarceAt = now
	}
	reported := m.reported.Swap(false)
	if reported {
		m.short, m.scarceAt = true, now
	}
	lowDisk := m.ReserveBytes > 0 && free < m.ReserveBytes
	overQuota := m.QuotaBytes > 0 && data > m.QuotaBytes
	switch {
	case lowDisk || overQuota:
		m.short = true
		if !raised && (lowDisk || m.Grown()) {
			m.Log.Warn("the quota is exceeded or the disk is nearly full; raising the NOSPACE alarm", "data", data, "quota", m.QuotaBytes, "free", free, "reserve", m.ReserveBytes)
			return m.Announce(ctx, true)
		}
	case m.short && now-m.scarceAt >= disarmGrace:
		// Whether it looks raised or not: this store may not have applied it yet.
		if !m.KeepAlarm {
			m.Log.Info("space is available again; clearing the NOSPACE alarm", "data", data, "quota", m.QuotaBytes, "free", free)
			if err := m.Announce(ctx, false); err != nil {
				return err
			}
		}
		m.short = false
	}
	return nil
}

func (m *Monitor) delay(data int64) time.Duration {
	margin := m.QuotaBytes / 10
	if over := data - (m.QuotaBytes - margin); margin > 0 && over > 0 {
		return time.Duration(min(1, float64(over)/float64(margin)) * float64(delayMax))
	}
	return 0
}

// ample reports whether there is enough space to clear the alarm.
func (m *Monitor) ample(data, free int64) bool {
	return (m.QuotaBytes <= 0 || data < m.QuotaBytes-m.QuotaBytes/10) &&
		(m.ReserveBytes <= 0 || free >= AmpleBytes(m.ReserveBytes))
}

// AmpleBytes returns the free disk space at which an alarm can clear.
func AmpleBytes(reserve int64) int64 { return reserve + reserve/2 }
