package session

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// driven is the window of an open session. The test plays the sender and the store.
type driven struct {
	*window
	t           *testing.T
	callerSends int
	duringSend  func()
}

const drivenID = 7

// newDriven returns a window whose sender has sent one command, which is complete.
func newDriven(t *testing.T) *driven {
	var c Config
	c.setDefaults()
	d := &driven{window: newWindow(c, newMetrics(nil)), t: t}
	d.opened(d.identity().nonce, drivenID)
	d.setStream(d)
	d.propose()
	d.runSender()
	d.complete()
	return d
}

func (d *driven) Send(*consensuspb.ProposeRequest) error {
	d.callerSends++
	if d.duringSend != nil {
		d.duringSend()
	}
	return nil
}

func (d *driven) propose() {
	if _, err := d.submit(logpb.Command_PUT, nil, auth.Caller{}, nil); err != nil {
		d.t.Fatal(err)
	}
}

// runSender takes batches until the sender would wait, and returns the number of their commands.
func (d *driven) runSender() (commands int) {
	select {
	case <-d.wake:
	default:
	}
	for b := d.take(new(logpb.Batch)); b != nil; b = d.take(new(logpb.Batch)) {
		commands += len(b.Commands)
	}
	return commands
}

// complete delivers the outcomes of all commands in flight.
func (d *driven) complete() {
	var outcomes []*storepb.Outcome
	for i := range d.mu.inflight.Len() {
		outcomes = append(outcomes, &storepb.Outcome{Seq: d.mu.first + uint64(i)})
	}
	d.receive(drivenID, outcomes)
}

func TestLoneCallerNeverWakesTheSender(t *testing.T) {
	d := newDriven(t)
	for range 3 {
		d.propose()
		d.complete()
	}
	if d.callerSends != 3 || len(d.wake) != 0 {
		t.Errorf("callers sent %d of 3 payloads, and the sender has %d wake-ups", d.callerSends, len(d.wake))
	}
}

func TestCallerLeavesABusyStreamToTheSender(t *testing.T) {
	for name, prepare := range map[string]func(*driven){
		"a command is in flight": func(d *driven) { d.propose() },
		"there is no stream":     func(d *driven) { d.setStream(nil) },
		"the stream is new":      func(d *driven) { d.setStream(d); d.runSender() },
		"the leader may not have read a resent payload": func(d *driven) {
			d.propose()
			d.setStream(d)
			d.runSender()
			d.complete()
		},
		"the last payload had several commands": func(d *driven) {
			d.setStream(d)
			d.propose()
			d.propose()
			d.runSender()
			d.complete()
		},
		"the sender has not returned from Send": func(d *driven) {
			d.setStream(d)
			d.propose()
			d.take(new(logpb.Batch))
			d.complete()
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDriven(t)
			prepare(d)
			before := d.callerSends
			d.propose()
			if d.callerSends != before {
				t.Error("the caller sent its command")
			}
		})
	}
}

func TestNoPayloadOvertakesACallersSend(t *testing.T) {
	d := newDriven(t)
	d.duringSend = func() {
		d.duringSend = nil
		d.complete()
		d.propose()
		if n := d.runSender(); n != 0 || d.callerSends != 1 {
			t.Errorf("the sender took %d commands, and callers sent %d payloads", n, d.callerSends)
		}
	}
	d.propose()
	if len(d.wake) != 1 || d.runSender() != 1 {
		t.Error("the sender did not continue with the second command")
	}
}

func TestTickerRunsOnlyWhileTheSessionIsUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDriven(t)
		ticks := func() bool {
			select {
			case <-d.ticker.C:
				return true
			case <-time.After(time.Hour):
				return false
			}
		}
		if d.stopTickerIfUnused(0); !ticks() {
			t.Error("the ticker stopped although a command had completed since the last tick")
		}
		if d.stopTickerIfUnused(1); ticks() {
			t.Error("the ticker of an unused session runs")
		}
		d.propose()
		if d.stopTickerIfUnused(1); !ticks() {
			t.Error("the ticker is stopped while a command is in flight")
		}
	})
}

func TestOnlyABatchWithANewCommandNeedsItsProtocol(t *testing.T) {
	d := newDriven(t)
	var scratch logpb.Batch
	for _, c := range []struct {
		kind  logpb.Command_Kind
		needs uint32
	}{{logpb.Command_COMPACTOR_TXN, 2}, {logpb.Command_TXN_V2, 3}, {logpb.Command_TOKEN_KEY, 4}, {logpb.Command_TOKEN_KEY_REPLACE, 5}, {logpb.Command_LEASE_EXPIRE_V2, 3}, {logpb.Command_TXN, 0}} {
		if _, err := d.submit(c.kind, nil, auth.Caller{}, nil); err != nil {
			t.Fatal(err)
		}
		d.setStream(d) // the sender sends the command again
		if b := d.take(&scratch); len(b.GetCommands()) != 1 || b.Needs != c.needs {
			t.Errorf("the batch of a %v is %v", c.kind, b)
		}
		d.complete()
	}
}

// A restore lowers the auth revision, so the stores would accept the revision of an earlier epoch.
func TestAuthRevisionIsSentOnlyInItsEpoch(t *testing.T) {
	for epoch, want := range map[uint64]uint64{0: 9, 1: auth.OldestRevision, 2: 9} {
		d := newDriven(t)
		d.epoch.Store(2)
		c, err := d.submit(logpb.Command_PUT, nil, auth.Caller{User: "alice", Revision: 9, Epoch: epoch}, nil)
		if err != nil {
			t.Fatal(err)
		}
		d.runSender()
		if c.place != inflight || c.command.AuthRevision != want {
			t.Errorf("a caller of epoch %d has the auth revision %d, want %d", epoch, c.command.AuthRevision, want)
		}
	}
}
