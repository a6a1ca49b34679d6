package logid

import (
	"context"
	"fmt"
	"strconv"

	"google.golang.org/grpc/metadata"

	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// History identifies one sequence of committed entries within a cluster ID. Positions (ID) are
// comparable only within one History.
//
// The cluster ID and the epoch are not enough. Two bootstraps with the same flags have the same
// cluster ID, and all restores have the same epoch.
type History struct {
	// Epoch is 0 if it is unknown, as in an empty store.
	Epoch Epoch
	// ID is a random number. The first leader commits it, and a forced recovery replaces it. It
	// is 0 before that commit.
	ID uint64
	// Seed is a hash of the restored or imported data from which the log began. It distinguishes
	// logs that have no ID yet. It is 0 if the log began empty, or if it is unknown: only a
	// member's status has it, and releases before 0.3.0 do not record it.
	Seed uint64
}

// HistoryOf returns the history that a member's status describes.
func HistoryOf(s *consensuspb.Status) History {
	h := History{Epoch: Epoch(s.GetEpoch()), ID: s.GetHistory(), Seed: s.GetSeed()}
	// Metadata that release 0.1.0 has saved has the ID only in the member rows.
	for _, m := range s.GetMembers() {
		if h.ID == 0 {
			h.ID = m.History
		}
	}
	return h
}

// Differs reports whether h and o are known to be different histories.
func (h History) Differs(o History) bool {
	differ := func(a, b uint64) bool { return a != 0 && b != 0 && a != b }
	return differ(uint64(h.Epoch), uint64(o.Epoch)) || differ(h.ID, o.ID) || differ(h.Seed, o.Seed)
}

// String returns the epoch and the hexadecimal ID, as epoch/ID.
func (h History) String() string { return fmt.Sprintf("%d/%x", h.Epoch, h.ID) }

// Keys of the gRPC metadata in which a caller states its history.
const (
	epochKey   = "quartet-epoch"
	historyKey = "quartet-history"
)

// Outgoing returns a context whose calls state that the caller follows h.
func (h History) Outgoing(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, epochKey, strconv.FormatUint(uint64(h.Epoch), 16), historyKey, strconv.FormatUint(h.ID, 16))
}

// CallerHistory returns the history that the caller of an incoming call follows. It returns the
// zero History if the caller states none.
func CallerHistory(ctx context.Context) History {
	number := func(key string) (n uint64) {
		if values := metadata.ValueFromIncomingContext(ctx, key); len(values) > 0 {
			n, _ = strconv.ParseUint(values[len(values)-1], 16, 64) // a malformed value states nothing
		}
		return n
	}
	return History{Epoch: Epoch(number(epochKey)), ID: number(historyKey)}
}
