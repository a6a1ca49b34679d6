package apply

import (
	"bytes"
	"fmt"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// Deferred lists the events whose previous values have not been read yet.
type Deferred []deferredEvent

type deferredEvent struct {
	event    *buspb.Event
	previous rowstore.Location
	// before is the last stamp at which the previous version was the newest one.
	before engine.Stamp
}

// Load gives the events their previous values. It may run beside the Machine, but not beside a reader of the events. It
// must precede the purge of the events' revisions.
func (d Deferred) Load(rows *rowstore.Store) (err error) {
	for _, e := range d {
		e.event.PrevKv, err = rows.GetLocated(e.event.Key, e.previous, e.before)
		if err != nil {
			return fmt.Errorf("read the previous value of key %.80q: %w", e.event.Key, err)
		}
	}
	return nil
}

// replaced is the version of a key before a command. If its value is omitted, location leads to that value.
type replaced struct {
	keyspace.Item
	location rowstore.Location
}

// replacedBy returns the version that a put replaces. It omits a value that is not in memory, if only the event needs
// that value and a later read is cheap.
func (m *Machine) replacedBy(r *putRequest) (replaced, error) {
	it, err := metadata{present{m}}.Get(r.key)
	if !it.ValueOmitted {
		return replaced{Item: it}, err
	}
	if !r.prevKV && !r.ignoreValue && !bytes.Equal(m.lastRead.Key, r.key) {
		location, ok := m.state.Rows.Locate(it.Mod)
		if ok {
			return replaced{it, location}, nil
		}
	}
	it, err = m.readStored(r.key)
	return replaced{Item: it}, err
}
