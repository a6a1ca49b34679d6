package authn

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// registry lists the terms of all gateways, and grants a term at once.
type registry struct {
	mu   sync.Mutex
	rows []*row
	// unreadable makes Longest fail, and refuses makes Granted return 0.
	unreadable, refuses atomic.Bool
}

// row implements Terms.
type row struct {
	*registry
	term, changes atomic.Int64
}

func (r *registry) join() *row {
	r.mu.Lock()
	defer r.mu.Unlock()
	joined := &row{registry: r}
	r.rows = append(r.rows, joined)
	return joined
}

func (r *row) Request(term time.Duration) {
	previous := r.term.Swap(int64(term))
	if previous != int64(term) {
		r.changes.Add(1)
	}
}

func (r *row) Granted() time.Duration {
	if r.refuses.Load() {
		return 0
	}
	return time.Duration(r.term.Load())
}

func (r *row) Longest(context.Context, logid.ID) (longest time.Duration, _ error) {
	if r.unreadable.Load() {
		return 0, rpctypes.ErrGRPCUnhealthy
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, other := range r.rows {
		longest = max(longest, time.Duration(other.term.Load()))
	}
	return longest, nil
}

// link is the way of one gateway to the leader.
type link struct{ roundTrip, rounds atomic.Int64 }

func (l *link) Wait(ctx context.Context) (logid.ID, logid.Term, error) {
	l.rounds.Add(1)
	return logid.ID{Index: 1}, 1, clock.Sleep(ctx, time.Duration(l.roundTrip.Load()))
}

// distantGateway returns a gateway that has had the time to measure its distance.
func (m *members) distantGateway(t *testing.T, roundTrip time.Duration) (*Guard, *link) {
	t.Helper()
	m.clients.Store(1)
	l := &link{}
	l.roundTrip.Store(int64(roundTrip))
	g := m.gatewayAt(t, l, m)
	time.Sleep(10 * time.Second) // synctest's clock
	return g, l
}

func readSerializable(ctx context.Context, g *Guard) error {
	_, _, err := g.IdentifyCaller(ctx, true)
	return err
}

func TestRareReadsAtADistanceWaitForNoRound(t *testing.T) {
	for _, enabled := range []bool{false, true} {
		for _, roundTrip := range []time.Duration{roundNoticeable, 14 * time.Millisecond, 40 * time.Millisecond, 900 * time.Millisecond} {
			synctest.Test(t, func(t *testing.T) {
				m := newMembers(enabled)
				g, _ := m.distantGateway(t, roundTrip)
				for range 20 {
					time.Sleep(1013 * time.Millisecond) // synctest's clock
					began := time.Now()
					err := readSerializable(m.alice(t), g)
					if err != nil || time.Since(began) > 0 {
						t.Fatalf("auth %t, %v away: after %v: %v", enabled, roundTrip, time.Since(began), err)
					}
				}
				if n := m.terms.rows[0].changes.Load(); n > 1 {
					t.Errorf("auth %t, %v away: the term has changed %d times", enabled, roundTrip, n)
				}
			})
		}
	}
}

func TestChangeOutwaitsTheTermOfADistantGateway(t *testing.T) {
	for name, disturb := range map[string]func(*registry){
		"the term is listed":      func(*registry) {},
		"the list cannot be read": func(r *registry) { r.unreadable.Store(true) },
		"the term is not granted": func(r *registry) {
			r.refuses.Store(true)
			time.Sleep(time.Second) // synctest's clock
			r.rows = nil
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMembers(true)
			here := m.gateway(t)
			there, l := m.distantGateway(t, 100*time.Millisecond)
			disturb(&m.terms)
			l.roundTrip.Store(int64(roundMax * 9 / 10))
			rounds := l.rounds.Load()
			for l.rounds.Load() == rounds { // then no quick renewal delivers the change
				time.Sleep(time.Millisecond) // synctest's clock
			}
			_, err := here.UserChangePassword(t.Context(), &pb.AuthUserChangePasswordRequest{Name: "alice"})
			if err != nil {
				t.Fatal(err)
			}
			err = readSerializable(m.alice(t), there)
			if !errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) {
				t.Errorf("%s: a read with the old password: %v", name, err)
			}
		})
	}
}

func TestDistantGatewayRenewsOnlyALeaseThatHelpsAClient(t *testing.T) {
	for name, change := range map[string]func(*members){
		"no clients":     func(m *members) { m.clients.Store(0) },
		"no longer term": func(m *members) { m.terms.refuses.Store(true) },
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMembers(true)
			_, l := m.distantGateway(t, 40*time.Millisecond)
			change(m)
			time.Sleep(time.Second) // synctest's clock
			before := l.rounds.Load()
			time.Sleep(10 * remeasureAfter) // synctest's clock
			if n := l.rounds.Load() - before; n != 10 {
				t.Errorf("%s: %d rounds", name, n)
			}
		})
	}
}

func TestGatewayThatIsNearAgainGivesUpItsTermAndItsRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMembers(true)
		g, l := m.distantGateway(t, 100*time.Millisecond)
		l.roundTrip.Store(int64(roundNoticeable / 2))
		time.Sleep(10 * time.Second) // synctest's clock
		rounds := l.rounds.Load()
		time.Sleep(time.Hour) // synctest's clock
		if n := l.rounds.Load() - rounds; n > 0 {
			t.Errorf("%d rounds without a call", n)
		}
		began := time.Now()
		_, err := g.RoleAdd(t.Context(), &pb.AuthRoleAddRequest{Name: "shop"})
		if err != nil || time.Since(began) != termOn+termOn/driftShare {
			t.Errorf("a change took %v: %v", time.Since(began), err)
		}
	})
}
