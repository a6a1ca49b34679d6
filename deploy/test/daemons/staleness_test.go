package daemons

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/storepb"
)

const (
	stalenessMax = 40 * time.Second
	remoteDelay  = 80 * time.Millisecond
)

// remoteGateway starts a gateway in another site. In a bubble, a call that takes no time has not used the gateway's link.
func (c *testCluster) remoteGateway(t *testing.T, limit time.Duration) *gateway {
	c.linkDelay = remoteDelay
	defer func() { c.linkDelay = 0 }()
	return c.gateway(t, func(c *gatewayd.Config) {
		c.Name, c.StalenessMax, c.ConnectionAgeMax = "remote", limit, connectionAge
	})
}

// cutLink lets the cache become current, and then blocks all calls of the gateway until it has noticed that.
func (g *gateway) cutLink() {
	time.Sleep(3 * time.Second)
	g.calls.block("", errBlocked)
	time.Sleep(5 * time.Second)
}

func staleGet(ctx context.Context, kv etcdserverpb.KVClient, key string) (string, error) {
	resp, err := kv.Range(ctx, &etcdserverpb.RangeRequest{Key: []byte(key), Serializable: true})
	if len(resp.GetKvs()) == 0 {
		return "", err
	}
	return string(resp.Kvs[0].Value), nil
}

func (g *gateway) passes(t *testing.T, path string) bool {
	code, _ := g.get(t, path)
	return code == http.StatusOK
}

func (g *gateway) get(t *testing.T, path string) (code int, body string) {
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return g.dial(ctx, addr) }}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://gateway"+path, nil)
	check(t, err)
	resp, err := transport.RoundTrip(r)
	check(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	check(t, err)
	return resp.StatusCode, string(text)
}

func TestDetachedGatewayServesAndContinues(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		g, central, ctx := c.remoteGateway(t, stalenessMax), c.gateway(t, nil).conn(t), testContext(t)
		kv := etcdserverpb.NewKVClient(g.conn(t))
		put(t, g.conn(t), "k", "old")
		watch := openWatch(t, asClientv3(clientv3.WithRequireLeader(ctx)), g.conn(t), 0)
		g.cutLink()
		written := put(t, central, "k", "new")
		time.Sleep(connectionAge)
		began := time.Now()
		if value, err := staleGet(ctx, kv, "k"); value != "old" || time.Since(began) > 0 {
			t.Errorf("the serializable read returned %q, %v after %v", value, err, time.Since(began))
		}
		_, read := kv.Range(ctx, &etcdserverpb.RangeRequest{Key: []byte("k")})
		if _, write := kv.Put(ctx, &etcdserverpb.PutRequest{Key: []byte("k")}); read == nil || write == nil {
			t.Errorf("a linearizable read returned %v, and a put %v", read, write)
		}
		for path, want := range map[string]bool{"/livez": true, "/health?serializable=true": true, "/health": false} {
			if g.passes(t, path) != want {
				t.Errorf("%s passes: %t", path, !want)
			}
		}
		late := openWatch(t, clientv3.WithRequireLeader(ctx), g.conn(t), 0)
		g.calls.unblock()
		if resp, err := late.Recv(); len(resp.GetEvents()) != 1 || resp.Events[0].Kv.ModRevision != written {
			t.Errorf("after the link had returned, the watch returned %v, %v", resp, err)
		}
		if resp, err := watch.Recv(); len(resp.GetEvents()) != 1 {
			t.Errorf("the watch from before the cut returned %v, %v", resp, err)
		}
	})
}

// serializableReads makes each kind of serializable read of a prefix, and returns the number of keys that each has found.
func serializableReads(ctx context.Context, conn *grpc.ClientConn, prefix string) (found [4]int, failures [4]error) {
	kv, end := etcdserverpb.NewKVClient(conn), []byte(clientv3.GetPrefixRangeEnd(prefix))
	r := &etcdserverpb.RangeRequest{Key: []byte(prefix), RangeEnd: end, Serializable: true}
	list, err := kv.Range(ctx, r, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	found[0], failures[0] = len(list.GetKvs()), err

	exists := &etcdserverpb.Compare{Key: r.Key, RangeEnd: end, Target: etcdserverpb.Compare_VERSION, Result: etcdserverpb.Compare_GREATER}
	op := &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: r}}
	txn, err := kv.Txn(ctx, &etcdserverpb.TxnRequest{Compare: []*etcdserverpb.Compare{exists}, Success: []*etcdserverpb.RequestOp{op}})
	for _, response := range txn.GetResponses() {
		found[1] += len(response.GetResponseRange().Kvs)
	}
	failures[1] = err

	for i, r := range []*etcdserverpb.RangeRequest{r, {Key: r.Key, RangeEnd: end, Serializable: true, CountOnly: true}} {
		stream, err := kv.RangeStream(ctx, r)
		for err == nil {
			var chunk *etcdserverpb.RangeStreamResponse
			chunk, err = stream.Recv()
			found[2+i] += len(chunk.GetRangeResponse().GetKvs())
			if r.CountOnly {
				found[2+i] += int(chunk.GetRangeResponse().GetCount())
			}
		}
		if !errors.Is(err, io.EOF) {
			failures[2+i] = err
		}
	}
	return found, failures
}

// The data exceeds the cache. Clients have read a small and a large prefix, and not the third one.
func TestDetachedGatewayServesAllKindsOfSerializableReads(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		const keys = 20
		central, ctx := c.gateway(t, nil).conn(t), t.Context()
		for prefix, bytes := range map[string]int{"small/": 10, "large/": 80_000, "cold/": 200_000} {
			for i := range keys {
				put(t, central, fmt.Sprint(prefix, i), strings.Repeat("v", bytes))
			}
		}
		g := c.gateway(t, func(c *gatewayd.Config) { c.Name, c.StalenessMax, c.CacheBytes = "remote", time.Hour, 3<<20 })
		conn := g.conn(t)
		time.Sleep(time.Second)
		serializableReads(ctx, conn, "small/")
		serializableReads(ctx, conn, "large/")
		g.cutLink()
		for _, prefix := range []string{"small/", "large/"} {
			found, failures := serializableReads(ctx, conn, prefix)
			if found != [4]int{keys, keys, keys, keys} {
				t.Errorf("the reads of %s found %v keys: %v", prefix, found, failures)
			}
		}
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		_, failures := serializableReads(limited, conn, "cold/")
		for i, err := range failures {
			if !errors.Is(err, rpctypes.ErrGRPCTimeout) {
				t.Errorf("read %d of keys that are not cached returned %v", i, err)
			}
		}
		if g.metric(t, "quartet_gatewayd_serializable_misses_total") < len(failures) {
			t.Error("the misses are not counted")
		}
	})
}

func TestDetachedGatewayFailsBeyondItsLimit(t *testing.T) {
	for _, limit := range []time.Duration{0, stalenessMax} {
		inBubble(t, 1, func(t *testing.T, c *testCluster) {
			g, ctx := c.remoteGateway(t, limit), testContext(t)
			watch := openWatch(t, clientv3.WithRequireLeader(ctx), g.conn(t), 0)
			g.cutLink()
			time.Sleep(limit)
			_, read := staleGet(ctx, etcdserverpb.NewKVClient(g.conn(t)), "k")
			_, err := watch.Recv()
			if read == nil || !errors.Is(err, rpctypes.ErrGRPCNoLeader) || g.passes(t, "/health?serializable=true") {
				t.Errorf("with a limit of %v, the read returned %v and the watch %v", limit, read, err)
			}
			if !g.passes(t, "/livez") {
				t.Error("/livez fails, although a restart would not restore the link")
			}
		})
	}
}

// The age counts from the last time that the cache was current, and not from the cut.
func TestDetachedGatewayWhoseFeedWasBehind(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		g, ctx := c.remoteGateway(t, stalenessMax), testContext(t)
		kv := etcdserverpb.NewKVClient(g.conn(t))
		put(t, g.conn(t), "k", "old")
		time.Sleep(3 * time.Second)
		g.calls.block(storepb.Store_Follow_FullMethodName, errBlocked)
		put(t, g.conn(t), "k", "new")
		time.Sleep(stalenessMax / 2)
		g.cutLink()
		if value, err := staleGet(ctx, kv, "k"); value != "old" {
			t.Errorf("within the limit, the read returned %q, %v", value, err)
		}
		time.Sleep(stalenessMax / 2)
		if value, err := staleGet(ctx, kv, "k"); err == nil {
			t.Errorf("beyond the limit, the read returned %q", value)
		}
	})
}

func TestDetachedGatewayKeepsThePermissions(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		g, ctx := c.remoteGateway(t, stalenessMax), testContext(t)
		admin, kv := g.client(t), etcdserverpb.NewKVClient(g.conn(t))
		put(t, g.conn(t), "k", "v")
		for _, name := range []string{"root", "reader"} {
			_, user := admin.UserAdd(ctx, name, "secret")
			_, role := admin.RoleAdd(ctx, name)
			_, permission := admin.RoleGrantPermission(ctx, name, "k", "", clientv3.PermissionType(clientv3.PermRead))
			_, grant := admin.UserGrantRole(ctx, name, name)
			check(t, errors.Join(user, role, permission, grant))
		}
		_, err := admin.AuthEnable(ctx)
		check(t, err)
		login, err := admin.Authenticate(ctx, "reader", "secret")
		check(t, err)
		g.cutLink()
		reader := metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, login.Token)
		if value, err := staleGet(reader, kv, "k"); value != "v" {
			t.Errorf("the permitted read returned %q, %v", value, err)
		}
		_, anonymous := staleGet(ctx, kv, "k")
		if _, err := staleGet(reader, kv, "other"); !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) || !errors.Is(anonymous, rpctypes.ErrGRPCUserEmpty) {
			t.Errorf("a read of another key returned %v, and a read without a token %v", err, anonymous)
		}
	})
}

// The members still count as reachable in the first moments of a silent cut.
func TestRemoteGatewayNeverWaitsForItsLink(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		g, ctx := c.remoteGateway(t, stalenessMax), testContext(t)
		conn := g.conn(t)
		put(t, conn, "k", "v")
		time.Sleep(3 * time.Second)
		g.calls.block(storeAddress(0), errBlocked)
		began := time.Now()
		openWatch(t, ctx, conn, 0)
		if value, err := staleGet(ctx, etcdserverpb.NewKVClient(conn), "k"); value != "v" || !g.passes(t, "/livez") || time.Since(began) > 0 {
			t.Errorf("the read returned %q, %v; with a watch and a probe it took %v", value, err, time.Since(began))
		}
	})
}

func TestOnlyLinearizableReadsCrossAWorkingLink(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		conn, ctx := c.remoteGateway(t, stalenessMax).conn(t), testContext(t)
		put(t, conn, "k", "v")
		time.Sleep(3 * time.Second)
		for _, serializable := range []bool{true, false} {
			began := time.Now()
			_, err := etcdserverpb.NewKVClient(conn).Range(ctx, &etcdserverpb.RangeRequest{Key: []byte("k"), Serializable: serializable})
			if took := time.Since(began); err != nil || serializable != (took < remoteDelay) {
				t.Errorf("serializable %t: the read returned %v after %v", serializable, err, took)
			}
		}
	})
}
