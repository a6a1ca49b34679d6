package request

import (
	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// pollKey is the metadata key with which `quartet backup run` and `quartet migrate` mark their calls.
const pollKey = "quartet-poll"

// IsPoll reports whether the RPC is one with which a backup checks the cluster for changes. The load reports omit polls.
// A poll has both the mark and one of a few forms that access no data, so the mark cannot hide other requests.
// IsPoll accepts a nil Record.
func (r *Record) IsPoll() bool {
	if r == nil || r.call == nil {
		return false
	}
	switch m := r.Request.(type) {
	case *etcdserverpb.RangeRequest:
		if !m.CountOnly || string(m.Key) != "\x00" || len(m.RangeEnd) > 0 {
			return false
		}
	case *etcdserverpb.LeaseLeasesRequest, *etcdserverpb.StatusRequest, *etcdserverpb.AuthStatusRequest:
	default:
		return false
	}
	return len(metadata.ValueFromIncomingContext(r.call, pollKey)) > 0
}
