package stored

import (
	"cmp"
	"context"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// receiptServer implements the Receipts service.
type receiptServer struct {
	storepb.UnimplementedReceiptsServer
	stored *Stored
}

// Get implements storepb.ReceiptsServer. It waits for neither the disk nor an instance, because the member does not
// vote until it has the response.
func (s receiptServer) Get(context.Context, *storepb.GetReceiptRequest) (*consensuspb.Receipt, error) {
	if in := s.stored.current.Load(); in != nil {
		return cmp.Or(in.pipeline.Receipt(), &consensuspb.Receipt{}), nil
	}
	return cmp.Or(s.stored.lastReceipt.Load(), &consensuspb.Receipt{}), nil
}
