package authn

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/store"
)

// history is a cluster whose store shows its writes only to a read with a read index, or once it is cut off.
type history struct {
	*members
	revision int64
}

func (h history) Read(ctx context.Context, r *storepb.ReadRequest, floor store.Floor) (store.Result, error) {
	result, err := h.members.Read(ctx, r, floor)
	result.Revision = 1
	if floor.Index > 0 || h.cutOff.Load() {
		result.Revision = h.revision
	}
	return result, err
}

func TestUsedWithoutAuth(t *testing.T) {
	for name, tc := range map[string]struct {
		revision     int64
		user, secret string
		cutOff, used bool
		waits        bool
	}{
		"new":                      {revision: 1},
		"new without a quorum":     {revision: 1, cutOff: true, waits: true},
		"killed before AuthEnable": {revision: 1, user: auth.Root},
		"another user":             {revision: 1, user: "alice", used: true},
		"a key":                    {revision: 2, used: true},
		"a key without a quorum":   {revision: 2, cutOff: true, used: true},
		"auth was disabled":        {revision: 2, user: auth.Root, secret: "s", cutOff: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			m, now := &members{first: auth.New(), roundTrip: time.Millisecond}, auth.New()
			now.Secret = []byte(tc.secret)
			if tc.user != "" {
				now.Users[tc.user] = &auth.User{User: &authpb.User{Name: []byte(tc.user)}}
			}
			m.now.Store(now)
			m.cutOff.Store(tc.cutOff)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			used, err := m.gatewayAt(t, m, history{m, tc.revision}).UsedWithoutAuth(ctx)
			if used != tc.used || (err != nil) != tc.waits {
				t.Errorf("%s: got %v, %v", name, used, err)
			}
		})
	}
}
