package read

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply/applytest"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

func TestMalformedReadsAreRefused(t *testing.T) {
	s := shopServer(t)
	for _, kind := range []storepb.ReadRequest_Kind{
		storepb.ReadRequest_RANGE, storepb.ReadRequest_TXN, storepb.ReadRequest_AUTH, storepb.ReadRequest_TOKENS, 99,
	} {
		got := s.evaluate(t.Context(), &storepb.ReadRequest{Kind: kind, Body: []byte{0xff}, User: "alice", AuthRevision: 5})
		if got.Error != errs.Text(errMalformed) || len(got.Body) > 0 {
			t.Errorf("%v: got %v", kind, got)
		}
	}
}

// endedContext runs a function when a read finds that the context has ended.
type endedContext struct {
	context.Context
	run func()
}

func (c endedContext) Err() error {
	c.run()
	return context.Canceled
}

func TestChangeOfUsersDuringAReadKeepsItsError(t *testing.T) {
	s := shopServer(t)
	ctx := endedContext{t.Context(), func() { s.state.SetAuth(rulesWith(authpb.Permission_READ)) }}
	r := &storepb.ReadRequest{Kind: storepb.ReadRequest_RANGE, Body: encodeText(t, &pb.RangeRequest{}, `key: "b" range_end: "c"`)}
	err := s.answerRead(r, &budget{ctx: ctx, bytes: SmallBytesMax, keys: shortKeysMax}, &storepb.ReadResult{})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestRaisedAlarmIsListed(t *testing.T) {
	s := applytest.Load(t, rowstoretest.Memory(t).Open(t))
	s.OpenSession()
	s.Apply(&logpb.Command{Kind: logpb.Command_ALARM, Body: encodeText(t, &pb.AlarmRequest{}, `action: ACTIVATE alarm: NOSPACE memberID: 1`)})
	server := NewServer(s.State, 1<<30, slog.New(slog.DiscardHandler), Metrics{})
	var got pb.AlarmResponse
	must(t, proto.Unmarshal(server.evaluate(t.Context(), &storepb.ReadRequest{Kind: storepb.ReadRequest_ALARMS}).Body, &got))
	if len(got.Alarms) != 1 {
		t.Errorf("got %v", &got)
	}
}

func TestLeaseReadThatAPurgeOvertakesIsRepeated(t *testing.T) {
	rows := rowstoretest.Memory(t).Open(t)
	s := applytest.Load(t, rows)
	s.OpenSession()
	must(t, s.Checkpoint())
	behind := applytest.Load(t, rows)
	s.Apply(storetest.Put("a", "v"))
	must(t, s.Checkpoint())
	_, err := rows.Purge(rows.Synced().Stamp, func() error { return nil })
	must(t, err)
	server := NewServer(behind.State, 1<<30, slog.New(slog.DiscardHandler), Metrics{})
	got := server.evaluate(t.Context(), &storepb.ReadRequest{Kind: storepb.ReadRequest_LEASE})
	if got.Error != errs.Text(errs.ErrNotReady) {
		t.Errorf("got %v", got)
	}
}
