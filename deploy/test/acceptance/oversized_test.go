package acceptance

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// postOf returns the status and the beginning of the response to a JSON request.
func postOf(ctx context.Context, t *testing.T, url, body string) (int, string) {
	t.Helper()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, 200))
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(text)
}

// smallBudgets returns the options of a cluster with little memory. It skips the test in a container, whose limit would decide.
func smallBudgets(t *testing.T) harness.Options {
	if budget.Limit(0) != 0 {
		t.Skip("this test needs a machine without a memory limit")
	}
	return harness.Options{Members: 1, Env: []string{
		"QUARTET_MEMBER_MEMORY_BUDGET=128MiB", "QUARTET_STORED_MEMORY_BUDGET=128MiB", "QUARTET_GATEWAYD_MEMORY_BUDGET=64MiB",
		"QUARTET_GATEWAYD_REQUEST_TIMEOUT=5m", // a busy machine takes long for a large delete
	}}
}

func TestResponseBeyondTheBudgetIsRefused(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	onFresh(t, smallBudgets(t), func(t *testing.T, tg *target) {
		ctx := patientContext(t)
		for i := range 180 {
			_, err := tg.client.Put(ctx, "k"+strconv.Itoa(i), strings.Repeat("v", 1<<20))
			if err != nil {
				t.Fatal(err)
			}
		}
		list := func(options ...clientv3.OpOption) clientv3.Op {
			return clientv3.OpGet("k", append(options, clientv3.WithPrefix())...)
		}
		txn := func(ops ...clientv3.Op) clientv3.Op { return clientv3.OpTxn(nil, ops, nil) }
		byValue, newest := clientv3.WithSort(clientv3.SortByValue, clientv3.SortAscend), clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend)
		for name, c := range map[string]struct {
			op      clientv3.Op
			refused bool
		}{
			"list":                {list(), true},
			"sorted list":         {list(newest), true},
			"names by value":      {list(byValue, clientv3.WithKeysOnly()), true},
			"transaction":         {txn(list()), true},
			"repeated gets":       {txn(slices.Repeat([]clientv3.Op{clientv3.OpGet("k1")}, 128)...), true},
			"page":                {list(clientv3.WithLimit(25)), false},
			"names":               {list(newest, clientv3.WithKeysOnly()), false},
			"first by value":      {list(byValue, clientv3.WithLimit(3)), false},
			"page in a txn":       {txn(list(clientv3.WithLimit(25))), false},
			"page in a txn's put": {txn(clientv3.OpPut("other", ""), list(clientv3.WithLimit(10))), false},
		} {
			_, err := tg.client.Do(ctx, c.op)
			refused := status.Code(err) == codes.OutOfRange && strings.Contains(err.Error(), "in pages")
			if refused != c.refused || (err != nil && !refused) {
				t.Errorf("%s: %v", name, err)
			}
		}
		_, err := tg.client.Do(ctx, txn(clientv3.OpPut("other", ""), list(clientv3.WithLimit(40))))
		if !errors.Is(err, errs.ErrOutcomeTooLarge) {
			t.Errorf("a write with a response above a quarter of the budget: %v", err)
		}
		const keys = `"key":"aw==","range_end":"bA=="`
		for _, c := range []struct {
			path, body, want string
			status           int
		}{
			{"range", `{` + keys + `,"limit":8}`, "kvs", http.StatusOK},
			{"range", `{` + keys + `,"limit":60}`, "in pages", http.StatusBadRequest},
		} {
			code, text := postOf(ctx, t, "http://"+tg.conn.Target()+"/v3/kv/"+c.path, c.body)
			if code != c.status || !strings.Contains(text, c.want) {
				t.Errorf("%s: got %d, %s", c.body, code, text)
			}
		}
	}, harness.Compact, harness.Split)
}

// The response is small enough for gRPC, but not for the names of its fields in JSON.
func TestJSONResponseToAWriteNeedsMemory(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	onFresh(t, smallBudgets(t), func(t *testing.T, tg *target) {
		const txns, perTxn = 1700, 128
		ctx := patientContext(t)
		var writes errgroup.Group
		writes.SetLimit(16)
		for i := range txns {
			writes.Go(func() error {
				var puts []clientv3.Op
				for j := range perTxn {
					puts = append(puts, clientv3.OpPut("k"+strconv.Itoa(i*perTxn+j), strings.Repeat("v", 45)))
				}
				_, err := tg.client.Txn(ctx).Then(puts...).Commit()
				return err
			})
		}
		err := writes.Wait()
		if err != nil {
			t.Fatal(err)
		}
		code, text := postOf(ctx, t, "http://"+tg.conn.Target()+"/v3/kv/deleterange", `{"key":"aw==","range_end":"bA==","prev_kv":true}`)
		if code != http.StatusBadRequest || !strings.Contains(text, "was applied") {
			t.Errorf("got %d, %s", code, text)
		}
	}, harness.Split)
}

// A store cannot refuse a write for lack of memory. It would fail at each start, and so would all other stores.
func TestTransactionCopiesALimitedSizeOfValues(t *testing.T) {
	tier.Slow.Require(t)
	dependsOnEngine(t)
	t.Parallel()
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, tg *target) {
		ctx := patientContext(t)
		var copies []clientv3.Op
		for i := range 33 {
			_, err := tg.client.Put(ctx, strconv.Itoa(i), strings.Repeat("v", 1<<20))
			if err != nil {
				t.Fatal(err)
			}
			copies = append(copies, clientv3.OpPut(strconv.Itoa(i), "", clientv3.WithIgnoreValue()))
		}
		for n, want := range map[int]error{32: nil, 33: rpctypes.ErrRequestTooLarge} {
			_, err := tg.client.Txn(ctx).Then(clientv3.OpTxn(nil, copies[:n], nil)).Commit()
			if !errors.Is(err, want) {
				t.Errorf("%d copies: got %v, want %v", n, err, want)
			}
		}
	}, harness.Compact, harness.Split)
}
