package apply_test

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/version"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

var (
	mixName    = flag.String("mix", "", "the mix that TestMix applies")
	mixSize    = flag.Int("mix-size", 0, "the number of stored keys, and of operations in each phase of the mix")
	mixHeldMax = flag.Int("mix-held-max", neverSweep, "the memory beyond which the deletes of the mix become sweeps")
)

// A phase returns its operation number i. The stored keys begin with "k", and belong to lease 1.
type phase func(i int) *pb.RequestOp

func numbered(prefix string, i int) []byte { return fmt.Appendf(nil, "%s%06d", prefix, i) }

func puts(prefix string, lease int64) phase {
	return func(i int) *pb.RequestOp {
		return putOp(&pb.PutRequest{Key: numbered(prefix, i), Lease: lease, PrevKv: true})
	}
}

func deletes(prefix string, step int) phase {
	return func(i int) *pb.RequestOp {
		return deleteOp(&pb.DeleteRangeRequest{Key: numbered(prefix, step*i), PrevKv: true})
	}
}

func shortDeletes(i int) *pb.RequestOp {
	return deleteOp(&pb.DeleteRangeRequest{Key: numbered("k", i), RangeEnd: append(numbered("k", i), 'z'), PrevKv: true})
}

func growingDeletes(i int) *pb.RequestOp {
	return deleteOp(&pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: numbered("k", i+1), PrevKv: true})
}

func fullDeletes(int) *pb.RequestOp {
	return deleteOp(&pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte{0}})
}

func gets(i int) *pb.RequestOp { return rangeOp(&pb.RangeRequest{Key: numbered("k", i)}) }

func lists(prefix string, limit int64) phase {
	return func(int) *pb.RequestOp {
		return rangeOp(&pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte{0}, Limit: limit})
	}
}

func counts(int) *pb.RequestOp {
	return rangeOp(&pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte{0}, CountOnly: true})
}

func pastCounts(i int) *pb.RequestOp {
	op := counts(i)
	op.GetRequestRange().Revision = 2
	return op
}

func conditionalDeletes(i int) *pb.RequestOp {
	exists := &pb.Compare{Key: numbered("k", i), Result: pb.Compare_GREATER}
	txn := &pb.TxnRequest{Compare: []*pb.Compare{exists}, Success: []*pb.RequestOp{deletes("k", 1)(i)}}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}
}

// comparing returns nested transactions with one comparison each. The comparisons hold, and their ranges all differ.
func comparing(c func(i int) *pb.Compare) phase {
	return func(i int) *pb.RequestOp {
		compare := c(i)
		compare.Key = numbered("k", i/2)
		compare.RangeEnd = numbered("l", i)
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Compare: []*pb.Compare{compare}}}}
	}
}

func sameVersion(int) *pb.Compare { return &pb.Compare{TargetUnion: &pb.Compare_Version{Version: 1}} }

func olderRevision(i int) *pb.Compare {
	return &pb.Compare{Target: pb.Compare_MOD, Result: pb.Compare_LESS, TargetUnion: &pb.Compare_ModRevision{ModRevision: int64(9 + i)}}
}

func otherValue(i int) *pb.Compare {
	return &pb.Compare{Target: pb.Compare_VALUE, Result: pb.Compare_NOT_EQUAL, TargetUnion: &pb.Compare_Value{Value: numbered("v", i)}}
}

func unknownEnums(i int) *pb.Compare {
	return &pb.Compare{Target: pb.Compare_CompareTarget(9 + i), Result: pb.Compare_CompareResult(-1 - i)}
}

func absentComparisons(i int) *pb.RequestOp {
	op := comparing(olderRevision)(i)
	compare := op.GetRequestTxn().Compare[0]
	compare.Key = numbered("m", i)
	compare.RangeEnd = nil
	return op
}

// onePut puts the first key, and gets the others.
func onePut(i int) *pb.RequestOp {
	if i > 0 {
		return gets(i)
	}
	return puts("k", 0)(0)
}

// laterCounts are counts of different ranges without the first key.
func laterCounts(i int) *pb.RequestOp {
	return rangeOp(&pb.RangeRequest{Key: numbered("k", 1+i/2), RangeEnd: numbered("l", i), CountOnly: true})
}

// sparse applies an operation to every second key.
func sparse(op phase) phase { return func(i int) *pb.RequestOp { return op(2 * i) } }

func shortCounts(i int) *pb.RequestOp {
	return rangeOp(&pb.RangeRequest{Key: numbered("k", i), RangeEnd: append(numbered("k", i), 'z'), CountOnly: true})
}

func alternating(phases ...phase) phase {
	return func(i int) *pb.RequestOp { return phases[i%len(phases)](i / len(phases)) }
}

// nested returns nested transactions with one operation of each phase.
func nested(phases ...phase) phase {
	return func(i int) *pb.RequestOp {
		txn := &pb.TxnRequest{}
		for _, op := range phases {
			txn.Success = append(txn.Success, op(i))
		}
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}
	}
}

// mixes are transactions whose responses grow linearly with the number of operations.
var mixes = map[string][]phase{
	"puts":                       {puts("k", 0), puts("n", 0)},
	"puts with a lease":          {puts("n", 1)},
	"puts and gets":              {puts("k", 0), gets},
	"puts and counts":            {puts("n", 0), counts},
	"puts and past counts":       {puts("n", 0), pastCounts},
	"puts and pages":             {puts("n", 0), lists("n", 1)},
	"puts and their deletes":     {puts("n", 0), deletes("n", 1)},
	"puts between deletes":       {alternating(puts("n", 0), deletes("k", 1))},
	"puts between full deletes":  {alternating(puts("n", 0), fullDeletes)},
	"lists and puts":             {lists("n", 0), puts("n", 0)},
	"deletes":                    {deletes("k", 1)},
	"deletes and gets":           {deletes("k", 1), gets},
	"deletes and lists":          {deletes("k", 1), lists("k", 0)},
	"deletes and puts":           {deletes("k", 1), puts("k", 0)},
	"deletes and full deletes":   {deletes("k", 1), fullDeletes},
	"deletes between pages":      {alternating(deletes("k", 1), lists("k", 1))},
	"sparse deletes and counts":  {deletes("k", 2), counts},
	"conditional deletes":        {conditionalDeletes},
	"short deletes and counts":   {shortDeletes, counts},
	"growing deletes":            {growingDeletes},
	"full deletes and their use": {fullDeletes, puts("k", 0), lists("k", 1)},

	"comparisons of versions":  {comparing(sameVersion)},
	"comparisons of revisions": {comparing(olderRevision)},
	"comparisons of values":    {comparing(otherValue)},
	"unknown comparisons":      {comparing(unknownEnums)},

	"sparse range deletes and counts":     {sparse(shortDeletes), counts},
	"sparse range deletes between counts": {alternating(sparse(shortDeletes), counts)},
	"sparse empty counts and full counts": {deletes("k", 2), sparse(shortCounts), counts},
	"nested gets and range deletes":       {nested(gets, shortDeletes)},

	// A cold mix reads the row store, because the keyspace is not filled. A cleared mix finds the keys deleted.
	"cold puts and counts":      {puts("n", 0), counts},
	"cold cleared deletes":      {fullDeletes},
	"cold cleared comparisons":  {comparing(olderRevision), absentComparisons},
	"cold counts":               {laterCounts},
	"cold counts after one put": {onePut, laterCounts},

	"cold puts between counts":         {alternating(puts("k", 0), counts)},
	"cold range deletes between pages": {alternating(shortDeletes, lists("k", 1))},
}

// TestMix applies one mix for a user who is not root, and builds the response.
func TestMix(t *testing.T) {
	if *mixName == "" {
		t.Skip("TestWorkOfATransactionGrowsLinearly runs this test")
	}
	transaction := func(phases ...phase) *pb.TxnRequest {
		txn := &pb.TxnRequest{}
		for _, op := range phases {
			for i := range *mixSize {
				txn.Success = append(txn.Success, op(i))
			}
		}
		return txn
	}
	w := &world{t: t, complete: !strings.Contains(*mixName, "cold"), disk: rowstoretest.Memory(t).WithDefaultSizes(), next: make(map[uint64]uint64)}
	w.load()
	w.openSession()
	w.do(logpb.Command_LEASE_GRANT, &pb.LeaseGrantRequest{ID: 1, TTL: 5})
	w.do(logpb.Command_TXN, transaction(puts("k", 1)))
	if strings.Contains(*mixName, "cleared") {
		w.do(logpb.Command_TXN, transaction(deletes("k", 1)))
	}
	rules := auth.New()
	rules.Enabled = true
	rules.Users["bob"] = &auth.User{User: &authpb.User{Name: []byte("bob"), Roles: []string{"all"}}}
	everything := &authpb.Permission{Key: []byte("a"), RangeEnd: []byte{0}, PermType: authpb.Permission_READWRITE}
	rules.Roles["all"] = &authpb.Role{KeyPermission: []*authpb.Permission{everything}}
	w.state.SetAuth(rules)

	w.machine.HoldAtMost(*mixHeldMax)
	c := &logpb.Command{Kind: logpb.Command_TXN_V2, Body: encode(transaction(mixes[*mixName]...)), User: "bob", AuthRevision: auth.AnyRevision}
	w.append(&logpb.Batch{Session: 1, FirstSeq: w.next[1] + 1, Needs: version.CommandsV2, Commands: []*logpb.Command{c}})
	effects := w.apply()
	refused := refusals(effects)
	if refused != nil {
		t.Fatal(refused)
	}
	_, err := responseOf(effects).Build(t.Context())
	must(t, err)
}

// TestWorkOfATransactionGrowsLinearly builds the tests with coverage counters, and counts the statements that each mix
// executes. Unlike time, that number does not depend on the machine's load.
func TestWorkOfATransactionGrowsLinearly(t *testing.T) {
	if testing.Short() {
		t.Skip("builds a program")
	}
	// Counts reach a growth of 18 through their binary searches. Quadratic work exceeds 40.
	const growthMax = 22
	const small = 400
	const counted = ".,../mvcc,../rowstore,github.com/tidwall/btree," +
		"github.com/quartet-kv/quartet/services/lib/keyspace,github.com/quartet-kv/quartet/services/lib/kv"
	program := filepath.Join(t.TempDir(), "counting.test")
	execute(t, "go", "test", "-c", "-vet=off", "-covermode=count", "-coverpkg="+counted, "-o", program)
	for _, name := range slices.Sorted(maps.Keys(mixes)) {
		for _, heldMax := range []int{neverSweep, 0} {
			t.Run(fmt.Sprintf("%s/sweeps=%t", name, heldMax == 0), func(t *testing.T) {
				few := statements(t, program, name, small, heldMax)
				many := statements(t, program, name, 10*small, heldMax)
				t.Logf("ten times the operations execute %.1f times the statements", many/few)
				if many > growthMax*few {
					t.Errorf("the limit is %d times", growthMax)
				}
			})
		}
	}
}

func execute(t *testing.T, program string, args ...string) {
	t.Helper()
	output, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", program, err, output)
	}
}

// statements runs TestMix in a program with coverage counters, and returns the number of executed statements.
func statements(t *testing.T, program, mix string, size, heldMax int) (sum float64) {
	path := filepath.Join(t.TempDir(), "profile")
	execute(t, program, "-test.run=^TestMix$", "-test.coverprofile="+path,
		"-mix="+mix, fmt.Sprint("-mix-size=", size), fmt.Sprint("-mix-held-max=", heldMax))
	profile, err := os.ReadFile(path)
	must(t, err)
	_, blocks, _ := strings.Cut(string(profile), "\n") // the first line names the mode
	for line := range strings.Lines(blocks) {
		var position string
		var length, runs float64
		_, err := fmt.Sscan(line, &position, &length, &runs)
		must(t, err)
		sum += length * runs
	}
	return sum
}
