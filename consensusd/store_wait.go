package consensusd

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

const (
	// storeWaitMax limits how long a local store that is down delays the member's votes.
	storeWaitMax = 30 * time.Second
	// receiptPause is the pause between two requests for the receipt.
	receiptPause = 50 * time.Millisecond
)

// awaitStore returns when the instance may exchange Raft messages, or when ctx ends.
//
// A rolled-back log looks intact, and its vote could elect a leader that lacks acknowledged writes. The receipt of the
// local store reveals the rollback, so an existing log waits for it. The store sends the receipt when it connects (meet).
// That can take long, because the store may be following another member, rebuilding its index or copying a store.
// awaitStore therefore also asks for the receipt.
func (in *instance) awaitStore(ctx context.Context) {
	address := in.cfg.self().StoreAddress
	storeless := address == "" && in.marker.Unread()
	if in.openedLast == 0 || storeless {
		in.connect()
		return
	}
	asking, cancel := context.WithCancel(ctx)
	defer cancel()
	receipts := make(chan *consensuspb.Receipt, 1)
	go in.askReceipt(asking, address, receipts)
	notice, limit := time.After(listenTime), time.After(storeWaitMax)
	for {
		select {
		case <-notice:
			in.log.Warn("this member waits for its store before it votes, because the store can reveal a rollback of the Raft log",
				"store", address, "limit", storeWaitMax)
		case <-limit:
			in.log.Warn("the store has not responded; this member now votes without it", "store", address)
			in.connect()
		case r := <-receipts:
			if in.lacks(r) {
				in.stopLost(r.Index)
			} else {
				in.connect()
			}
		case <-in.connected:
			return
		case <-ctx.Done():
			return
		}
	}
}

// askReceipt asks the store at an address until it responds or ctx ends, and sends the response to receipts.
func (in *instance) askReceipt(ctx context.Context, address string, receipts chan<- *consensuspb.Receipt) {
	conn, err := in.dialer.Dial(address, dial.Control)
	if err != nil {
		return // a store without a valid address can still connect by itself
	}
	for ; ctx.Err() == nil; _ = clock.Sleep(ctx, receiptPause) {
		r, err := storepb.NewReceiptsClient(conn).Get(ctx, &storepb.GetReceiptRequest{})
		if err == nil {
			receipts <- r
			return
		}
	}
}
