package logid

import (
	"cmp"
	"fmt"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
)

// Origin describes the data that precedes the first entry of a log. A store must apply only a log with its own origin.
// A forced recovery changes the History, but not the Origin.
type Origin struct {
	// Epoch is the epoch of the first entry. It is 1 if the log began empty, higher if the log began with restored or
	// imported data, and 0 if it is unknown.
	Epoch Epoch
	// Seed identifies the restored data. It is 0 if it is unknown; see History.Seed.
	Seed uint64
}

// OriginOfLog returns the origin of the log that a member's status describes.
func OriginOfLog(s *consensuspb.Status) Origin { return Origin{Epoch(s.GetOrigin()), s.GetSeed()} }

// OriginOfStore returns the origin of a store at a position. recorded is nil for a store of release 0.5.0 or older. The
// position then reveals the origin's epoch if the store has applied no entry, or is still in the first epoch.
func OriginOfStore(recorded *logpb.Origin, at ID) Origin {
	o := OriginFromProto(recorded)
	if o.Epoch == 0 && (at.Index == 0 || at.Epoch == 1) {
		o.Epoch = at.Epoch
	}
	return o
}

// OriginFromProto reads a message, which may be nil.
func OriginFromProto(p *logpb.Origin) Origin { return Origin{Epoch(p.GetEpoch()), p.GetSeed()} }

// Proto returns the message for o.
func (o Origin) Proto() *logpb.Origin { return &logpb.Origin{Epoch: uint64(o.Epoch), Seed: o.Seed} }

// Differs reports whether o and other are known to be different data.
func (o Origin) Differs(other Origin) bool {
	return History{Epoch: o.Epoch, Seed: o.Seed}.Differs(History{Epoch: other.Epoch, Seed: other.Seed})
}

// Or returns o, with each unknown field taken from other.
func (o Origin) Or(other Origin) Origin {
	return Origin{cmp.Or(o.Epoch, other.Epoch), cmp.Or(o.Seed, other.Seed)}
}

// String describes the data to an operator.
func (o Origin) String() string {
	switch {
	case o.Epoch == 0:
		return "unknown data"
	case o.Epoch == 1:
		return "no data"
	case o.Seed == 0:
		return "restored data"
	}
	return fmt.Sprintf("restored data (seed ID %x)", o.Seed)
}
