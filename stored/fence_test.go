package stored_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
)

// withMajority starts two sound stores beside the one under test, which is the first
// member's.
func withMajority(t *testing.T) (c *cluster, a, b running, s *storetest.Session) {
	c = newCluster(t)
	a, b = c.startPeer(2, "a"), c.startPeer(3, "b")
	odd := member(storetest.MemberID, "odd")
	odd.ConsensusAddress = "consensus"
	c.log.SetMembers(storetest.MemberID, odd, member(2, "a"), member(3, "b"))
	s = c.write(a.client)
	c.revision(b.client)
	return c, a, b, s
}

// peerLog is the shared log as the consensusd of another member reports it.
type peerLog struct {
	*storetest.Log
	id uint64
}

func (l peerLog) GetStatus(ctx context.Context, r *consensuspb.GetStatusRequest) (*consensuspb.Status, error) {
	st, err := l.Log.GetStatus(ctx, r)
	if err == nil {
		st.MemberId = l.id
	}
	return st, err
}

// startPeer starts the store of another member. With the first member's ID, it would clear that member's alarm.
func (c *cluster) startPeer(id uint64, name string) running {
	cfg := config(stored.EngineMemory, "")
	cfg.MemberConsensus = []string{"consensus-" + name}
	consensuspb.RegisterConsensusServer(c.fabric.Server(cfg.MemberConsensus[0]), peerLog{c.log, id})
	return c.start(name, cfg)
}

// waitFenced waits until a store is fenced and the others know it.
func (c *cluster) waitFenced(odd, other storepb.StoreClient) {
	c.t.Helper()
	for {
		own, err := odd.GetStatus(c.ctx, &storepb.GetStatusRequest{})
		if err != nil {
			c.t.Fatal(err)
		}
		seen, err := other.GetStatus(c.ctx, &storepb.GetStatusRequest{})
		if err != nil {
			c.t.Fatal(err)
		}
		if len(own.Alarms) == 1 && slices.Contains(seen.FencedMembers, storetest.MemberID) {
			return
		}
		time.Sleep(time.Millisecond)
	}
}

// isFencedAndCured: a fenced store serves nothing and stops nobody; disarmed, it is
// filled from another one.
func isFencedAndCured(t *testing.T, c *cluster, odd, other running, s *storetest.Session) {
	t.Helper()
	c.waitFenced(odd.client, other.client)
	c.waitBlocked(odd.client, "has reached its limit")
	if _, err := odd.client.Hash(c.ctx, &storepb.HashRequest{}); status.Code(err) != codes.Unavailable {
		t.Errorf("a fenced store answers: %v", err)
	}
	s.Put("while fenced", "1")
	disarm := &etcdserverpb.AlarmRequest{Action: etcdserverpb.AlarmRequest_DEACTIVATE, MemberID: storetest.MemberID, Alarm: etcdserverpb.AlarmType_CORRUPT}
	if o := s.Do(storetest.Command(logpb.Command_ALARM, disarm)); o.Error != "" || len(o.Body) == 0 {
		t.Fatalf("disarm: %v", o)
	}
	for {
		now, err := odd.client.GetStatus(c.ctx, &storepb.GetStatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if now.Fenced == "" {
			break
		}
		time.Sleep(time.Millisecond)
	}
	c.revision(odd.client)
	c.sameRows(other.client, odd.client)
}

// astray makes a store apply something else at one index than the others.
func (c *cluster) astray(cfg stored.Config) {
	c.t.Helper()
	o := newCluster(c.t)
	r := o.start("astray", cfg)
	wrong := storetest.OpenSession(c.t, o.ctx, o.log, r.client, &logpb.SessionOpen{Nonce: []byte("n"), Owner: "gateway"})
	wrong.Put("never", cfg.DataDir)
	o.revision(r.client)
	r.stop()
}

func TestOddStoreIsFencedAndCured(t *testing.T) {
	t.Parallel()
	c, a, _, s := withMajority(t)
	cfg := config(stored.EngineBadger, t.TempDir())

	c.astray(cfg)
	cfg.RepairsPerDay = 0
	cfg.CompareInterval = 20 * time.Millisecond
	odd := c.start("odd", cfg)
	c.waitFenced(odd.client, a.client)
	odd.stop() // it stays fenced
	odd = c.start("odd", cfg)
	isFencedAndCured(t, c, odd, a, s)
}

// TestDamagedStoreIsFenced: the damage is met by whoever reads first.
func TestDamagedStoreIsFencedAndCured(t *testing.T) {
	t.Parallel()
	for _, engine := range []string{stored.EngineBadger, stored.EnginePebble} {
		t.Run(engine, func(t *testing.T) {
			c, a, _, s := withMajority(t)
			cfg := config(engine, t.TempDir())
			odd := c.start("odd", cfg)
			c.revision(odd.client)
			odd.stop()
			damage(t, filepath.Join(cfg.DataDir, engine, "segments", "*.seg"))
			cfg.ScrubInterval, cfg.RepairsPerDay = 0, 0
			cfg.CompareInterval, cfg.CompareKeysInterval = 0, 20*time.Millisecond // reads everything
			isFencedAndCured(t, c, c.start("odd", cfg), a, s)
		})
	}
}

// damage flips a bit in every file that matches a pattern. It writes only that byte, so a running store
// never sees a truncated file.
func damage(t *testing.T, pattern string) {
	t.Helper()
	files, err := filepath.Glob(pattern)
	if err != nil || len(files) == 0 {
		t.Fatalf("no file matches %s: %v", pattern, err)
	}
	for _, path := range files {
		raw, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		file, err := os.OpenFile(path, os.O_WRONLY, 0)
		must(t, err)
		offset := len(raw) * 2 / 3
		_, err = file.WriteAt([]byte{raw[offset] ^ 1}, int64(offset))
		must(t, err)
		must(t, file.Close())
	}
}

// TestNoMajorityRaisesTheAlarm: where three stores differ, nobody can say who is right, so
// none is fenced and writes end, as with etcd's CORRUPT.
func TestNoMajorityRaisesTheAlarm(t *testing.T) {
	c := newCluster(t)
	members := []*consensuspb.Member{member(storetest.MemberID, "a"), member(2, "b"), member(3, "c")}
	members[0].ConsensusAddress = "consensus"
	c.log.SetMembers(storetest.MemberID, members...)
	interval := func(dir string) stored.Config {
		cfg := config(stored.EngineBadger, dir)
		cfg.CompareInterval = 20 * time.Millisecond
		return cfg
	}
	stores := []running{c.start("a", interval(t.TempDir()))}
	s := c.write(stores[0].client)
	for _, m := range members[1:] {
		cfg := interval(t.TempDir())
		c.astray(cfg)
		stores = append(stores, c.start(m.Name, cfg))
	}
	for refused := false; !refused; {
		switch o := s.Do(storetest.Put("k", "v")); o.Error {
		case "":
			time.Sleep(time.Millisecond)
		case errs.Text(rpctypes.ErrGRPCCorrupt):
			refused = true
		default:
			t.Fatal(o.Error)
		}
	}
	for _, r := range stores {
		if status, err := r.client.GetStatus(c.ctx, &storepb.GetStatusRequest{}); err != nil || status.Fenced != "" {
			t.Errorf("a store is fenced: %v, %v", status, err)
		}
	}
}
