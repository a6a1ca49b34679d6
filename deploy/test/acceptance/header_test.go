package acceptance

import (
	"context"
	"errors"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
)

// headerOf returns the header of a response of clientv3, whose types have no getters.
type headerOf func() (*pb.ResponseHeader, error)

// revisionCalls returns calls of a client whose response has the current revision, by name.
func (s *scene) revisionCalls(client *clientv3.Client, lease clientv3.LeaseID) map[string]headerOf {
	ctx := s.ctx
	key := string(s.k("busy/0"))
	get := func(options ...clientv3.OpOption) headerOf {
		return func() (*pb.ResponseHeader, error) {
			resp, err := client.Get(ctx, key, options...)
			return (*pb.RangeResponse)(resp).GetHeader(), err
		}
	}
	txn := func(op clientv3.Op) headerOf {
		return func() (*pb.ResponseHeader, error) {
			resp, err := client.Txn(ctx).Then(op).Commit()
			return (*pb.TxnResponse)(resp).GetHeader(), err
		}
	}
	return map[string]headerOf{
		"get":                            get(),
		"serializable get":               get(clientv3.WithSerializable()),
		"get at an old revision":         get(clientv3.WithRev(s.base)),
		"count":                          get(clientv3.WithPrefix(), clientv3.WithCountOnly()),
		"txn that reads":                 txn(clientv3.OpGet(key)),
		"txn that reads serializably":    txn(clientv3.OpGet(key, clientv3.WithSerializable())),
		"txn that writes":                txn(clientv3.OpPut(key, "v")),
		"txn that deletes an absent key": txn(clientv3.OpDelete(string(s.k("absent")))),
		"delete of an absent key": func() (*pb.ResponseHeader, error) {
			resp, err := client.Delete(ctx, string(s.k("absent")))
			return (*pb.DeleteRangeResponse)(resp).GetHeader(), err
		},
		"grant": func() (*pb.ResponseHeader, error) {
			resp, err := client.Grant(ctx, headerLeaseTTL)
			if err != nil {
				return nil, err
			}
			_, err = client.Revoke(ctx, resp.ID)
			return resp.ResponseHeader, err
		},
		"revoke": func() (*pb.ResponseHeader, error) {
			granted, err := client.Grant(ctx, headerLeaseTTL)
			if err != nil {
				return nil, err
			}
			resp, err := client.Revoke(ctx, granted.ID)
			return (*pb.LeaseRevokeResponse)(resp).GetHeader(), err
		},
		"keep-alive": func() (*pb.ResponseHeader, error) {
			resp, err := client.KeepAliveOnce(ctx, lease)
			if err != nil {
				return nil, err
			}
			return resp.ResponseHeader, nil
		},
		"time to live": func() (*pb.ResponseHeader, error) {
			resp, err := client.TimeToLive(ctx, lease)
			if err != nil {
				return nil, err
			}
			return resp.ResponseHeader, nil
		},
		"time to live of an unknown lease": func() (*pb.ResponseHeader, error) {
			resp, err := client.TimeToLive(ctx, 1)
			if err != nil {
				return nil, err
			}
			return resp.ResponseHeader, nil
		},
		"leases": func() (*pb.ResponseHeader, error) {
			resp, err := client.Leases(ctx)
			if err != nil {
				return nil, err
			}
			return resp.ResponseHeader, nil
		},
		"status": func() (*pb.ResponseHeader, error) {
			resp, err := client.Status(ctx, client.Endpoints()[0])
			return (*pb.StatusResponse)(resp).GetHeader(), err
		},
		"hash": func() (*pb.ResponseHeader, error) {
			resp, err := client.HashKV(ctx, client.Endpoints()[0], 0)
			return (*pb.HashKVResponse)(resp).GetHeader(), err
		},
		"users": func() (*pb.ResponseHeader, error) {
			resp, err := client.UserList(ctx)
			return (*pb.AuthUserListResponse)(resp).GetHeader(), err
		},
		"created watch": func() (*pb.ResponseHeader, error) {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			resp := <-client.Watch(ctx, key, clientv3.WithCreatedNotify())
			return resp.Header, resp.Err()
		},
	}
}

// headerLeaseTTL outlasts a test, in seconds.
const headerLeaseTTL = 600

func TestHeadersHaveTheCurrentRevisionUnderConcurrentWrites(t *testing.T) {
	if testing.Short() {
		t.Skip("is a load test")
	}
	const rounds = 3
	onEach(t, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		lease, err := tg.client.Grant(s.ctx, headerLeaseTTL)
		if err != nil {
			t.Fatal(err)
		}
		defer tg.client.Revoke(s.ctx, lease.ID)
		defer s.writeUntilStopped()()
		var checks errgroup.Group
		for _, endpoint := range tg.Endpoints() {
			client := s.clientAt(endpoint)
			for range rounds {
				checks.Go(func() error { return s.checkHeaders(client, lease.ID) })
			}
		}
		noError(t, checks.Wait())
	})
}

// checkHeaders makes each of the revisionCalls between two puts of a client, and compares the three headers.
func (s *scene) checkHeaders(client *clientv3.Client, lease clientv3.LeaseID) error {
	put := func() (*pb.ResponseHeader, error) {
		resp, err := client.Put(s.ctx, string(s.k("own")), "v")
		return (*pb.PutResponse)(resp).GetHeader(), err
	}
	for name, call := range s.revisionCalls(client, lease) {
		before, errBefore := put()
		h, err := call()
		after, errAfter := put()
		err = errors.Join(errBefore, err, errAfter)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		sameMember := h.GetClusterId() == before.ClusterId && h.GetMemberId() == before.MemberId
		termBetween := before.RaftTerm <= h.GetRaftTerm() && h.GetRaftTerm() <= after.RaftTerm
		revisionBetween := before.Revision <= h.GetRevision() && h.GetRevision() < after.Revision
		if !sameMember || !termBetween || !revisionBetween {
			s.t.Errorf("%s has the header {%v}, between puts with {%v} and {%v}", name, h, before, after)
		}
	}
	return nil
}

func TestReadShowsTheKeysAtTheRevisionOfItsHeader(t *testing.T) {
	const rounds = 30
	onEach(t, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.must(s.put("first", "v"))
		defer s.writeUntilStopped()()
		for _, options := range [][]clientv3.OpOption{{}, {clientv3.WithSerializable()}, {clientv3.WithKeysOnly()}} {
			for range rounds {
				resp, err := tg.client.Get(s.ctx, s.prefix, append(options, clientv3.WithPrefix())...)
				if err != nil {
					t.Fatal(err)
				}
				var newest int64
				for _, kv := range resp.Kvs {
					newest = max(newest, kv.ModRevision)
				}
				// Every revision after the base has changed a key of the scene.
				if resp.Header.Revision > s.base && newest != resp.Header.Revision {
					t.Fatalf("got %s with the header %s", s.showKVs(resp.Kvs), s.header(resp.Header))
				}
			}
		}
	})
}
