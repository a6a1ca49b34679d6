package quota

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

func always(context.Context) bool { return true }

func grown() bool { return true }

func TestAlarmFollowsSpace(t *testing.T) {
	var data, free int64
	raised, fail := false, false
	m := &Monitor{
		Current: always, Grown: grown,
		Config: Config{QuotaBytes: 100, ReserveBytes: 10}, Clock: &clock.Manual{}, Log: slog.New(slog.DiscardHandler),
		Data: func() int64 { return data }, Free: func() (int64, error) { return free, nil }, Delay: func(time.Duration) {},
		Ready: func() bool { return true }, Raised: func() bool { return raised },
		Announce: func(_ context.Context, raise bool) error {
			if fail {
				return errors.New("no leader")
			}
			raised = raise
			return nil
		},
	}
	for i, step := range []struct {
		data, free int64
		by         string // who changes the alarm or the monitor before it looks
		want       bool
	}{
		{data: 100, free: 10, want: false},
		{data: 101, free: 10, want: true},
		{data: 95, free: 15, want: true}, // not below the low-water mark
		{data: 89, free: 14, want: true},
		{data: 89, free: 15, want: false},
		{data: 10, free: 9, want: true}, // the disk counts as well
		{data: 10, free: 100, want: false},
		{data: 10, free: 100, by: "hand", want: true}, // raised by hand: left alone
		{data: 10, free: 100, want: true},
		{data: 101, free: 100, want: true},
		{data: 10, free: 100, by: "failure", want: true},
		{data: 10, free: 100, want: false}, // tried again
		{data: 101, free: 100, by: "keep", want: true},
		{data: 10, free: 100, want: true},
	} {
		data, free, fail = step.data, step.free, false
		switch step.by {
		case "hand":
			raised = true
		case "failure":
			fail = true
		case "keep":
			m.KeepAlarm = true
		}
		m.Clock.(*clock.Manual).Advance(disarmGrace)
		if err := m.look(context.Background()); (err != nil) != fail {
			t.Errorf("step %d: %v", i, err)
		}
		if raised != step.want {
			t.Errorf("step %d: raised %v", i, raised)
		}
	}
}

// TestAlarmOfAnEarlierProcess: it is lowered as if this one had raised it, though nobody
// knows at the start whose it is.
func TestAlarmOfAnEarlierProcess(t *testing.T) {
	known, raised := false, true
	m := &Monitor{
		Current: always, Grown: grown,
		Config: Config{QuotaBytes: 100}, Clock: &clock.Manual{}, Log: slog.New(slog.DiscardHandler),
		Data: func() int64 { return 10 }, Delay: func(time.Duration) {}, Ready: func() bool { return known }, Raised: func() bool { return known && raised },
		Announce: func(_ context.Context, raise bool) error { raised = raise; return nil },
	}
	for range 3 {
		m.Clock.(*clock.Manual).Advance(disarmGrace)
		if err := m.look(context.Background()); err != nil {
			t.Fatal(err)
		}
		known = true
	}
	if raised {
		t.Error("the alarm stays, though there is space")
	}
}

// TestAlarmThatTheLocalLogLacked covers a member that has raised its alarm through the leader, while its own log
// could no longer be written.
func TestAlarmThatTheLocalLogLacked(t *testing.T) {
	current, raised := false, true
	m := &Monitor{
		Config: Config{QuotaBytes: 100}, Clock: &clock.Manual{}, Log: slog.New(slog.DiscardHandler),
		Data: func() int64 { return 10 }, Delay: func(time.Duration) {}, Ready: func() bool { return true },
		Current: func(context.Context) bool { return current }, Raised: func() bool { return current && raised },
		Announce: func(_ context.Context, raise bool) error { raised = raise; return nil },
	}
	for _, current = range []bool{false, false, true, true} {
		m.Clock.(*clock.Manual).Advance(disarmGrace)
		if err := m.look(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if raised {
		t.Error("the alarm stays, though there is space")
	}
}

func TestAlarmThatIsCommittedJustAfterTheStart(t *testing.T) {
	raised, now := false, &clock.Manual{}
	m := &Monitor{
		Config: Config{QuotaBytes: 100}, Clock: now, Log: slog.New(slog.DiscardHandler),
		Data: func() int64 { return 10 }, Delay: func(time.Duration) {}, Ready: func() bool { return true },
		Current: always, Raised: func() bool { return raised },
		Announce: func(_ context.Context, raise bool) error { raised = raise; return nil },
	}
	for _, raised = range []bool{false, true, true} {
		if err := m.look(t.Context()); err != nil {
			t.Fatal(err)
		}
		now.Advance(disarmGrace / 2)
	}
	if raised {
		t.Error("the alarm stays, though there is space")
	}
}

// TestAlarmOfAStoreThatIsBehind: there is space again before the store has applied the alarm
// that it raised for everybody.
func TestAlarmOfAStoreThatIsBehind(t *testing.T) {
	data, inLog, applied := int64(0), false, false
	m := &Monitor{
		Current: always, Grown: grown,
		Config: Config{QuotaBytes: 100}, Clock: &clock.Manual{}, Log: slog.New(slog.DiscardHandler),
		Data: func() int64 { return data }, Delay: func(time.Duration) {}, Ready: func() bool { return true }, Raised: func() bool { return applied },
		Announce: func(_ context.Context, raise bool) error { inLog = raise; return nil },
	}
	for _, data = range []int64{101, 10, 10} {
		before := inLog
		m.Clock.(*clock.Manual).Advance(disarmGrace)
		if err := m.look(context.Background()); err != nil {
			t.Fatal(err)
		}
		applied = before
	}
	if inLog {
		t.Error("the alarm stays, though there is space")
	}
}

func TestWritersSlowDownBeforeTheQuota(t *testing.T) {
	m := &Monitor{Config: Config{QuotaBytes: 1000}}
	for data, want := range map[int64]time.Duration{0: 0, 900: 0, 950: delayMax / 2, 1000: delayMax, 5000: delayMax} {
		if got := m.delay(data); got != want {
			t.Errorf("%d of 1000 bytes: %v, want %v", data, got, want)
		}
	}
	m.QuotaBytes = 0
	if got := m.delay(5000); got != 0 {
		t.Errorf("without a quota: %v", got)
	}
}

func TestAlarmStaysForTheGracePeriod(t *testing.T) {
	data, raised, now := int64(0), false, &clock.Manual{}
	m := &Monitor{
		Current: always, Grown: grown,
		Config: Config{QuotaBytes: 100}, Clock: now, Log: slog.New(slog.DiscardHandler),
		Data: func() int64 { return data }, Delay: func(time.Duration) {}, Ready: func() bool { return true }, Raised: func() bool { return raised },
		Announce: func(_ context.Context, raise bool) error { raised = raise; return nil },
	}
	for i, step := range []struct {
		after time.Duration
		data  int64
		want  bool
	}{{time.Hour, 101, true}, {time.Hour, 101, true}, {disarmGrace - 1, 10, true}, {1, 10, false}} {
		now.Advance(step.after)
		data = step.data
		if err := m.look(t.Context()); err != nil || raised != step.want {
			t.Errorf("step %d: raised %t, error %v", i, raised, err)
		}
	}
}

func TestNearlyFullDiskIsCheckedOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const reserve = 128 << 20
		var free, checks atomic.Int64
		m := &Monitor{
			Current: always, Grown: grown,
			Config: Config{ReserveBytes: reserve}, Clock: clock.Real(), Log: slog.New(slog.DiscardHandler),
			Data: func() int64 { return 0 }, Free: func() (int64, error) { checks.Add(1); return free.Load(), nil },
			Delay: func(time.Duration) {}, Ready: func() bool { return true }, Raised: func() bool { return false },
		}
		free.Store(reserve + nearBytes)
		go m.Run(t.Context()) //nolint:errcheck // it returns nil
		for _, step := range []struct{ free, checks int64 }{{reserve + nearBytes, 10}, {reserve + nearBytes - 1, 100}, {1 << 40, 10}} {
			free.Store(step.free)
			time.Sleep(2*every + time.Millisecond)
			checks.Store(0)
			if time.Sleep(10 * time.Second); checks.Load() != step.checks {
				t.Errorf("%d MiB free: %d checks in 10 s, want %d", step.free>>20, checks.Load(), step.checks)
			}
		}
	})
}

func TestDisarmedAlarm(t *testing.T) {
	var data, free int64
	var raised, put bool
	now := &clock.Manual{}
	m := &Monitor{
		Current: always, Grown: func() bool { return put },
		Config: Config{QuotaBytes: 100, ReserveBytes: 10}, Clock: now, Log: slog.New(slog.DiscardHandler),
		Data: func() int64 { return data }, Free: func() (int64, error) { return free, nil }, Delay: func(time.Duration) {},
		Ready: func() bool { return true }, Raised: func() bool { return raised },
		Announce: func(_ context.Context, raise bool) error { raised = raise; return nil },
	}
	expect := func(want bool, when string) {
		t.Helper()
		now.Advance(disarmGrace)
		err := m.look(t.Context())
		if err != nil || raised != want {
			t.Fatalf("%s: raised %t, error %v", when, raised, err)
		}
	}
	data, free = 10, 100
	expect(false, "with space")
	data = 101
	raised = m.CheckQuota()
	data = 10
	expect(true, "after a gateway has raised the alarm")
	expect(false, "after the grace period")

	data = 101
	expect(false, "over the quota without a put")
	put = true
	expect(true, "after a put")
	raised, put = false, false
	expect(false, "after a disarm")
	free = 9
	expect(true, "below the disk reserve")
}
