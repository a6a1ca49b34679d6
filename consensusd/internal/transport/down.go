package transport

import (
	"strings"
	"time"

	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// inboundWaitMax is how long after a handshake a peer may take to open its own stream before a warning is logged.
const inboundWaitMax = 5 * time.Second

// A peer is down if a new connection to it has failed and all its streams to this member have ended. The second
// condition also ensures that no further message of the peer's process can arrive.

// setRefused records whether the latest attempt to open a stream to a peer has failed.
func (t *Transport) setRefused(p *peer, refused bool) {
	if was := p.refused.Swap(refused); refused && !was && p.inbound.Load() == 0 {
		t.receiver.Down(p.id)
	}
}

// openInbound counts an admitted stream from a peer until the returned function is called. It logs the line of etcd
// from which start scripts conclude that this member still belongs to the cluster. An outgoing stream would not
// prove that, because the peer can still refuse it.
func (t *Transport) openInbound(from uint64) (closed func()) {
	p := t.roster.Load().peers[from]
	if p == nil {
		return func() {}
	}
	if p.inbound.Add(1) == 1 {
		t.log.Info("established TCP streaming connection with remote peer", "peer", p.describe())
	}
	return func() {
		if p.inbound.Add(-1) == 0 && p.refused.Load() {
			t.receiver.Down(p.id)
		}
	}
}

// warnUnlessInbound reports a peer that has no stream to this member. Each stream carries messages in one direction only.
func (t *Transport) warnUnlessInbound(p *peer) {
	if p.inbound.Load() == 0 {
		urls := strings.Join(t.self.Load().GetPeerUrls(), ",")
		t.log.Warn("this member reaches a peer, but the peer has not connected to it, so the two cannot form a quorum; "+
			"check that the peer can dial this member's peer URL", "peer", p.describe(), "local-peer-urls", keytext.HidePasswords(urls))
	}
}
