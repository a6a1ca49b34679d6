package simulation

import (
	"log/slog"
	"slices"
	"strings"
	"time"
)

// The checks in this file read the daemons' log records. They find faults that a repair would hide from the clients.

// examine checks one record of the machine's process.
func (m *machine) examine(r slog.Record) {
	w := m.world
	if strings.Contains(r.Message, "have different committed entries") {
		w.conflicted.Store(true)
		if w.settings.Extended && !w.mayConflict.Load() {
			w.fail("%s reports different committed entries, although no log has gone back in time", m)
		}
	}
	switch r.Message {
	case "recovery decision":
		fault, action := valueOf(r, "fault").String(), valueOf(r, "action").String()
		w.journal.count(fault + ": " + action)
		if fault == "diverged" && action == "fence" && (w.settings.Extended || !w.rolledBack.Load()) {
			w.fail("stores differ: the hash of %s is not that of the majority", m)
		}
		if !m.explains(causes[fault]) && !slices.Contains(routineFaults, fault) {
			time.AfterFunc(time.Second, func() { // the daemon logs the details first
				w.fail("%s needs a repair that no damage of its files explains: %s", m, fault)
			})
		}
	case "leader changed": // a leader with a stalled disk is reported only by its followers
		for _, leader := range w.machines {
			if id := leader.id.Load(); id != nil && *id == valueOf(r, "peer").String() {
				leader.led.Store(valueOf(r, "term").Uint64())
			}
		}
	case "the store has not responded; this member now votes without it":
		w.journal.count("a member votes without its store")
	case "read the events of incomplete batches from the history":
		w.journal.count("a quiet store completes its ring")
	case "no store has the missing changes in memory; asking for a summary of their keys":
		w.journal.count("a gateway bridges a gap in its change feed")
	case "store opened":
		m.storesOpened.Add(1)
	case "log recovered":
		if valueOf(r, "last").Uint64() == 0 { // the member has replaced itself
			m.forgetTerms()
		}
		if term, led := valueOf(r, "current-term").Uint64(), m.led.Load(); term < led {
			w.fail("%s has led the term %d and could win it again, because its log is in the term %d", m, led, term)
		}
	}
}

// forgetTerms must be called when the member gets another log.
func (m *machine) forgetTerms() {
	m.id.Store(nil)
	m.led.Store(0)
}

func valueOf(r slog.Record, key string) slog.Value {
	for a := range r.Attrs {
		if a.Key == key {
			return a.Value
		}
	}
	return slog.Value{}
}
