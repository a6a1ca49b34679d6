package watch

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
)

// An event must be judged by the users and roles, the rules, of its own time or a later one (access.go). Each batch names
// a version of the rules, which the gateway fetches separately. The hub holds a batch back until the gateway has that version.
// It cannot simply wait, because a store in the same process runs Accept and must serve the fetch.

// These limit the batches that are held back. The oldest ones are dropped, and their watchers then read the history.
const (
	heldBatchesMax = 4096
	heldBytesMax   = 16 << 20
)

// admit accepts a batch after those that are held back, or holds it back too.
func (h *Hub) admit(b *buspb.Batch) {
	h.followRules()
	if h.isChecked(b) {
		h.acceptHeld(len(h.held))
		h.accept(b)
		return
	}
	h.held = append(h.held, b)
	h.heldBytes += proto.Size(b)
	for len(h.held) > heldBatchesMax || (len(h.held) > 1 && h.heldBytes > heldBytesMax) {
		h.takeHeld()
	}
}

// onRulesChanged accepts the batches that have waited for the new rules. A new epoch can lower the version, so it looks
// for the last such batch.
func (h *Hub) onRulesChanged() {
	h.followRules()
	for i, b := range slices.Backward(h.held) {
		if h.isChecked(b) {
			h.acceptHeld(i + 1)
			return
		}
	}
}

// isChecked reports whether the hub has the rules of a batch, or later ones.
func (h *Hub) isChecked(b *buspb.Batch) bool {
	return h.deps.Rules == nil || (h.access.rules != nil && h.access.rules.Version >= b.AuthRevision)
}

func (h *Hub) acceptHeld(count int) {
	for range count {
		h.accept(h.takeHeld())
	}
}

// takeHeld removes and returns the oldest batch that is held back.
func (h *Hub) takeHeld() *buspb.Batch {
	b := h.held[0]
	h.held[0] = nil
	h.held = h.held[1:]
	h.heldBytes -= proto.Size(b)
	return b
}
