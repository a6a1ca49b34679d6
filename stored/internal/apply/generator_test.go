package apply_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/version"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
)

// generatedEntries is the number of random entries at the end of a generated log.
const generatedEntries = 1000

// generator writes a random log about leases and all that can prevent their revocation: sessions, permissions and
// alarms. Unlike randomLog, it applies each entry at once, so that most commands fit the state.
type generator struct {
	*world
	r *rand.Rand
	// open has the open sessions, the quietest first. closed has the others, in the order of their closing.
	open, closed []uint64
	grantIndex   map[int64]uint64
	// v2 is true if the log also has the commands of protocols 3 and 4.
	v2 bool
	// results has one element for each entry of the log.
	results []entryResult
}

// entryResult is what the Machine did with an entry.
type entryResult struct {
	decided []decidedCommand
	leases  []*storepb.LeaseChange
	claimed bool
}

type decidedCommand struct {
	*logpb.Command
	refusal string
}

// generate returns a generator that has written its log. Every fourth seed reaches the limit on sessions. The seeds
// from 8 on also use protocols 3 and 4.
func generate(t *testing.T, seed uint64) *generator {
	g := &generator{world: newWorld(t, true), r: rand.New(rand.NewPCG(seed, 6)), grantIndex: make(map[int64]uint64)}
	g.v2 = seed >= 8
	g.openSession("first", "")
	g.add(&logpb.Batch{Session: 1, FirstSeq: 1, Commands: []*logpb.Command{
		authChange(&pb.InternalRaftRequest{AuthUserAdd: &pb.AuthUserAddRequest{Name: "root"}}),
		authChange(&pb.InternalRaftRequest{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}}),
		authChange(&pb.InternalRaftRequest{AuthUserAdd: &pb.AuthUserAddRequest{Name: "bob"}}),
		authChange(&pb.InternalRaftRequest{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "half"}}),
		authChange(&pb.InternalRaftRequest{AuthRoleGrantPermission: &pb.AuthRoleGrantPermissionRequest{
			Name: "half", Perm: &authpb.Permission{Key: []byte("k00"), RangeEnd: []byte("k15"), PermType: authpb.Permission_READWRITE},
		}}),
		authChange(&pb.InternalRaftRequest{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "bob", Role: "half"}}),
		authChange(&pb.InternalRaftRequest{AuthEnable: &pb.AuthEnableRequest{}}),
	}})
	for seed%4 == 0 && len(g.open) < 1024 {
		g.openSession(fmt.Sprint("idle", len(g.open)), "")
	}
	for range generatedEntries {
		if len(g.open) == 0 || g.r.IntN(8) == 0 {
			g.openSession(fmt.Sprint(len(g.log)/8), pick(g.r, "", "", "a", "b")) // some nonces are repeated
		} else {
			g.add(g.batch())
		}
	}
	return g
}

func pick[T string | uint64 | pb.AlarmType | *pb.InternalRaftRequest](r *rand.Rand, values ...T) T {
	return values[r.IntN(len(values))]
}

func authChange(r *pb.InternalRaftRequest) *logpb.Command {
	return storetest.Command(logpb.Command_AUTH, &logpb.AuthChange{Request: encode(r), Secret: []byte("secret")})
}

func (g *generator) openSession(nonce, owner string) {
	c := storetest.Command(logpb.Command_SESSION_OPEN, &logpb.SessionOpen{Nonce: []byte(nonce), Owner: owner})
	g.add(&logpb.Batch{Commands: []*logpb.Command{c}})
}

// add appends an entry, applies it and records the result.
func (g *generator) add(b *logpb.Batch) {
	g.append(b)
	effects := g.apply()
	result := entryResult{leases: effects.Leases, claimed: effects.Claimed}
	for _, e := range effects.Outcomes {
		same := func(id uint64) bool { return id == e.Session }
		switch e.Kind {
		case outcome.Opened:
			g.open = append(g.open, e.Session)
		case outcome.Closed:
			g.open, g.closed = slices.DeleteFunc(g.open, same), append(g.closed, e.Session)
		case outcome.Decided:
			g.open = append(slices.DeleteFunc(g.open, same), e.Session)
			g.next[e.Session] = e.Outcome.Seq
			result.decided = append(result.decided, decidedCommand{b.Commands[e.Outcome.Seq-b.FirstSeq], e.Outcome.Error})
		}
	}
	for _, l := range effects.Leases {
		g.grantIndex[l.Id] = l.GrantIndex
	}
	g.results = append(g.results, result)
}

// batch returns some commands. A few batches are duplicates, follow a gap, or belong to a session that is not open.
func (g *generator) batch() *logpb.Batch {
	b := &logpb.Batch{Session: pick(g.r, g.open[max(0, len(g.open)-4):]...), Needs: uint32(pick[uint64](g.r, 0, 1, version.CompactorTxn))}
	switch x := g.r.IntN(16); {
	case x < 2:
		b.Session = g.open[0]
	case x < 4 && len(g.closed) > 0:
		b.Session = g.closed[len(g.closed)-1]
	case x == 4:
		b.Session = pick(g.r, 0, uint64(len(g.log))+2)
	}
	b.FirstSeq = max(1, g.next[b.Session]+pick[uint64](g.r, 0, 1, 1, 1, 1, 1, 1, 2))
	for range 1 + g.r.IntN(5) {
		c := g.command()
		c.User = pick(g.r, "", "root", "bob", "bob")
		if c.User != "" || g.r.IntN(8) == 0 {
			c.AuthRevision = pick(g.r, auth.AnyRevision, auth.AnyRevision, g.state.Auth().Revision, 1)
		}
		b.Commands = append(b.Commands, c)
	}
	if g.v2 && g.r.IntN(2) == 0 {
		useV2(b)
	}
	if g.v2 && g.r.IntN(16) == 0 {
		b.Needs = version.TokenKeyReplace
		b.Commands[0].Kind = []logpb.Command_Kind{logpb.Command_TOKEN_KEY, logpb.Command_TOKEN_KEY_REPLACE}[g.r.IntN(2)]
		b.Commands[0].Body = auth.NewKey(g.r.Uint64N(8))
	}
	if g.v2 && b.Commands[0].Kind == logpb.Command_TXN && g.r.IntN(4) == 0 {
		b.Needs = version.InitialTxn
		b.Commands[0].Kind = logpb.Command_INITIAL_TXN
	}
	if b.Commands[0].Kind == logpb.Command_TXN_V2 && len(b.Commands[0].Body)%4 == 0 { // small values have the same results
		b.Needs = version.TxnV3
		b.Commands[0].Kind = logpb.Command_TXN_V3
	}
	return b
}

func (g *generator) command() *logpb.Command {
	id := int64(1 + g.r.IntN(4))
	put := &pb.PutRequest{Key: randomKey(g.r), Lease: id}
	switch x := g.r.IntN(20); {
	case x < 4:
		return storetest.Command(logpb.Command_LEASE_GRANT, &pb.LeaseGrantRequest{ID: id, TTL: 5})
	case x < 8:
		return storetest.Command(logpb.Command_LEASE_REVOKE, &pb.LeaseRevokeRequest{ID: id})
	case x < 12:
		return storetest.Command(logpb.Command_PUT, put)
	case x < 14:
		txn := randomTxn(g.r, 0)
		txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		return storetest.Command(logpb.Command_TXN, txn)
	case x < 15:
		inner := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}}
		txn := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: inner}}}}
		return storetest.Command(logpb.Command_COMPACTOR_TXN, txn)
	}
	return g.rareCommand(id)
}

func (g *generator) rareCommand(lease int64) *logpb.Command {
	view := g.state.View()
	fence := &logpb.LeaseFence{Id: lease, GrantIndex: g.grantIndex[lease]}
	claim := pick(g.r, view.Claim, view.Claim, uint64(len(g.log))+1, 1)
	switch g.r.IntN(10) {
	case 0:
		return storetest.Command(logpb.Command_DELETE_RANGE, randomDelete(g.r))
	case 1:
		return storetest.Command(logpb.Command_COMPACT, &pb.CompactionRequest{Revision: view.Revision})
	case 2:
		return storetest.Command(logpb.Command_LEASE_EXPIRE, &logpb.LeaseExpire{Claim: claim, Leases: []*logpb.LeaseFence{fence}})
	case 3:
		remaining := []*logpb.LeaseCheckpoint_Remaining{{Lease: fence, Seconds: 3}}
		return storetest.Command(logpb.Command_LEASE_CHECKPOINT, &logpb.LeaseCheckpoint{Claim: claim, Leases: remaining})
	case 4:
		return storetest.Command(logpb.Command_LESSOR_CLAIM, &logpb.LessorClaim{Member: 1, Expected: claim})
	case 5:
		return storetest.Command(logpb.Command_GATEWAY, &logpb.Gateway{Name: pick(g.r, "a", "b"), Lease: lease, Ttl: int64(g.r.IntN(5))})
	case 6:
		alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pick(g.r, pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT)}
		if g.r.IntN(4) == 0 {
			alarm.Action = pb.AlarmRequest_ACTIVATE
		}
		return storetest.Command(logpb.Command_ALARM, alarm)
	case 7:
		enable := &pb.InternalRaftRequest{AuthEnable: &pb.AuthEnableRequest{}}
		grant := &pb.InternalRaftRequest{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "bob", Role: "half"}}
		return authChange(pick(g.r, enable, enable, enable, grant, grant, grant,
			&pb.InternalRaftRequest{AuthDisable: &pb.AuthDisableRequest{}},
			&pb.InternalRaftRequest{AuthUserRevokeRole: &pb.AuthUserRevokeRoleRequest{Name: "bob", Role: "half"}}))
	case 8:
		return &logpb.Command{Kind: logpb.Command_Kind(g.r.IntN(20) - 2), Body: []byte{0xff}} // malformed, or of an unknown kind
	}
	return &logpb.Command{Kind: logpb.Command_SESSION_CLOSE}
}
