package simulation

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/consensus"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

const (
	// callWithin limits one call of the operator or a monitor.
	callWithin   = 3 * time.Second
	monitorPause = 700 * time.Millisecond
)

// startMonitors checks at all times that every endpoint serves the current data, and that a ready compact member
// can be relied on.
func (w *world) startMonitors() {
	w.served.Store(newServed())
	if w.settings.Auth {
		go w.monitorPasswords(w.random(-1))
	}
	for _, m := range w.hosts() {
		client := w.newClient(m)
		go repeat(monitorPause, func(ctx context.Context) { w.checkRead(ctx, m, client) })
		if w.settings.Auth {
			go w.monitorAuth(m)
		}
		if m.runs == runsMember {
			go repeat(monitorPause, func(ctx context.Context) { w.checkEndpoint(ctx, m, client) })
		}
		if w.settings.Inherit && !w.settings.Split {
			go repeat(callWithin, func(ctx context.Context) { w.checkLimit(ctx, m, client) })
		}
	}
	if w.settings.Split { // a separate gateway reports the readiness of its member with a delay
		return
	}
	for _, m := range w.machines {
		go repeat(monitorPause, func(ctx context.Context) { w.checkReadiness(ctx, m) })
		go repeat(monitorPause, func(ctx context.Context) { w.checkReadyStore(ctx, m) })
	}
}

func repeat(pause time.Duration, call func(context.Context)) {
	for ; ; time.Sleep(pause) {
		ctx, cancel := context.WithTimeout(context.Background(), callWithin)
		call(ctx)
		cancel()
	}
}

// checkLimit fails if an endpoint refuses a transaction that is within the members' limit.
func (w *world) checkLimit(ctx context.Context, m *machine, client *clientv3.Client) {
	compares := slices.Repeat([]clientv3.Cmp{clientv3.Compare(clientv3.Version(canary), "=", 0)}, inheritedTxnOps)
	_, err := client.Txn(ctx).If(compares...).Commit()
	if errors.Is(err, rpctypes.ErrTooManyOps) {
		w.fail("%s does not have the members' --max-txn-ops", m)
	}
}

// checkReadiness fails if one process has been ready, and afterwards has no vote under the same member ID.
func (w *world) checkReadiness(ctx context.Context, m *machine) {
	before, err := w.status(ctx, m)
	if err != nil || votes(before) || w.ready(ctx, m) != nil {
		return
	}
	if after, err := w.status(ctx, m); err == nil && after.Process == before.Process && after.MemberId == before.MemberId &&
		!votes(after) && !slices.Contains(after.Removed, after.MemberId) {
		w.fail("%s is ready, but does not vote: %v", m, after)
	}
}

// checkEndpoint fails if the endpoint of a compact member responds with another member's ID. Without self-healing, it also
// fails if a member serves before its first vote.
func (w *world) checkEndpoint(ctx context.Context, m *machine, client *clientv3.Client) {
	before, err := w.status(ctx, m)
	if err != nil {
		return
	}
	resp, err := client.Get(ctx, canary, clientv3.WithSerializable())
	if err != nil {
		return
	}
	after, err := w.status(ctx, m)
	if err != nil || after.Process != before.Process {
		return
	}
	for _, row := range after.Members {
		switch {
		case row.Id != resp.Header.MemberId:
		case row.Id != after.MemberId && row.Name != "" && row.Name != m.name:
			w.fail("%s responds with the ID of %s", m, row.Name)
		case row.PendingVoter && !w.settings.SelfHeal:
			w.fail("%s serves before its first vote: %v", m, after)
		}
	}
}

// checkReadyStore fails if a member is ready while its store stays in one state transfer, or stays fenced.
func (w *world) checkReadyStore(ctx context.Context, m *machine) {
	p, opened := m.running(), m.storesOpened.Load()
	st, err := w.storeStatus(ctx, m)
	if err == nil && (st.Filling || st.Fenced != "") && w.ready(ctx, m) == nil && m.running() == p && m.storesOpened.Load() == opened {
		w.fail("%s is ready, but its store does not serve: %v", m, st)
	}
}

func votes(st *consensuspb.Status) bool {
	return slices.ContainsFunc(st.Members, func(m *consensuspb.Member) bool { return m.Id == st.MemberId && !m.Learner && !m.PendingVoter })
}

// status returns the status of a member's consensusd.
func (w *world) status(ctx context.Context, m *machine) (*consensuspb.Status, error) {
	return consensuspb.NewConsensusClient(must(w.dialer.Dial(m.peerAddress(), dial.Control))).GetStatus(ctx, &consensuspb.GetStatusRequest{})
}

// storeStatus returns the status of a member's store.
func (w *world) storeStatus(ctx context.Context, m *machine) (*storepb.Status, error) {
	return storepb.NewStoreClient(must(w.dialer.Dial(m.store.peerAddress(), dial.Control))).GetStatus(ctx, &storepb.GetStatusRequest{})
}

// ready returns an error unless /readyz passes at the member's gateway, and the daemons of a split member confirm that.
func (w *world) ready(ctx context.Context, m *machine) error {
	resp, err := w.web.Do(must(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.clientAddress()+"/readyz", nil)))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s is not ready", m)
	}
	if w.settings.Split {
		return w.daemonsReady(ctx, m)
	}
	return nil
}

// describe returns the state of every member, for a finding.
func (w *world) describe() string {
	var text strings.Builder
	for _, m := range w.currentMembers() {
		ctx, cancel := context.WithTimeout(context.Background(), callWithin)
		conn := must(w.dialer.Dial(m.peerAddress(), dial.Control))
		if st, err := w.status(ctx, m); err == nil {
			fmt.Fprintf(&text, "\n  %s: id=%x %v term=%d leader=%x log=%d..%d commit=%d applied=%d epoch=%d history=%x members=%d votes=%t complete=%t",
				m, st.MemberId, st.Role, st.Term, st.Leader, st.First, st.Last, st.Commit, st.Applied, st.Epoch, st.History, len(st.Members),
				votes(st), consensus.Complete(st))
		} else {
			inquiry, _ := consensuspb.NewRecoveryClient(conn).Inquire(ctx, &consensuspb.InquireRequest{})
			fmt.Fprintf(&text, "\n  %s: %v %s", m, err, inquiry.GetWaits())
		}
		cancel()
		ctx, cancel = context.WithTimeout(context.Background(), callWithin)
		st, err := w.storeStatus(ctx, m)
		if err == nil {
			fmt.Fprintf(&text, "\n      store: applied=%d unconfirmed=%t alarms=%v fenced=%q waiting=%q",
				st.Applied.GetIndex(), st.Unconfirmed, st.Alarms, st.Fenced, st.Waiting)
		}
		cancel()
	}
	return text.String()
}
