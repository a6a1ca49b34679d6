package stored_test

import (
	"errors"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/inproc"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/offline"
)

func wantOrigin(t *testing.T, after, dir string, want logid.Origin) {
	t.Helper()
	store, err := offline.Position(dir, discard)
	noError(t, err)
	got := logid.OriginFromProto(store.Origin)
	if got != want {
		t.Errorf("after %s, the store began with %s, want %s", after, got, want)
	}
}

// importedStore returns the configuration and the origin of a store that has applied no entry.
func importedStore(t *testing.T) (stored.Config, logid.Origin) {
	t.Helper()
	i, dir := etcdHistory{}.open(t, etcdSnapshot{})
	return config(stored.EnginePebble, dir), logid.Origin{Epoch: 2, Seed: finish(t, i, offline.FinishOptions{}).SeedID()}
}

// The log of this test states no origin, like that of release 0.5.0.
func TestOriginStaysWithTheData(t *testing.T) {
	t.Parallel()
	cfg, origin := importedStore(t)
	wantOrigin(t, "the import", cfg.DataDir, origin)

	c := newImportedCluster(t)
	source := c.start("source", cfg)
	c.write(source.client)
	c.log.SetMembers(0, member(2, "source"))
	c.log.Truncate(uint64(c.log.Last().Index))
	to := config(stored.EnginePebble, t.TempDir())
	copied := c.start("copy", to)
	c.revision(copied.client)
	copied.stop()
	source.stop()
	wantOrigin(t, "a compaction", cfg.DataDir, origin)
	wantOrigin(t, "a state transfer", to.DataDir, origin)

	_, err := offline.Rebuild(cfg.DataDir, "", discard, nil)
	noError(t, err)
	wantOrigin(t, "a rebuild", cfg.DataDir, origin)
	_, err = offline.Convert(cfg.DataDir, "", stored.EngineBadger, discard, nil)
	noError(t, err)
	wantOrigin(t, "a swap of the engine", cfg.DataDir, origin)
}

// originLog is a log that states its origin.
type originLog struct {
	*storetest.Log
	origin logid.Origin
}

func (l originLog) Deliver(stream consensuspb.Consensus_DeliverServer) error {
	return l.Log.Deliver(originStream{stream, l.origin})
}

type originStream struct {
	consensuspb.Consensus_DeliverServer
	origin logid.Origin
}

func (s originStream) Send(r *consensuspb.DeliverResponse) error {
	r.Origin = s.origin.Proto()
	return s.Consensus_DeliverServer.Send(r)
}

func TestStoreWithoutAnOriginTakesThatOfItsLog(t *testing.T) {
	t.Parallel()
	for _, origin := range []logid.Origin{{Epoch: 1}, {Epoch: 2, Seed: 5}} {
		c, cfg := newImportedCluster(t), config(stored.EnginePebble, t.TempDir())
		r := c.start("store", cfg)
		storetest.OpenSession(t, c.ctx, c.log, r.client, &logpb.SessionOpen{Nonce: []byte("old")}).Put("k", "v")
		r.stop()
		wantOrigin(t, "a log of an old release", cfg.DataDir, logid.Origin{})

		c.fabric = inproc.NewFabric()
		consensuspb.RegisterConsensusServer(c.fabric.Server("consensus"), originLog{c.log, origin})
		r = c.start("store", cfg)
		storetest.OpenSession(t, c.ctx, c.log, r.client, &logpb.SessionOpen{Nonce: []byte("new")}).Put("k", "v")
		r.stop()
		wantOrigin(t, "the upgrade", cfg.DataDir, origin)
	}
}

// A consensusd of release 0.5.0 or older accepts such a store.
func TestRestoredStoreAppliesNoLogOfTheFirstEpoch(t *testing.T) {
	t.Parallel()
	cfg, origin := importedStore(t)
	c := newCluster(t)
	s, err := stored.New(cfg, stored.Deps{Dialer: c.fabric})
	noError(t, err)
	err = s.Run(c.ctx)
	if !errors.Is(err, errs.ErrLogMismatch) {
		t.Errorf("the store ends with %v", err)
	}
	wantOrigin(t, "the refusal", cfg.DataDir, origin)
}
