package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	defaultPrefix = "/quartet-bench/"
	// callMax limits each call that opens or closes a sandbox.
	callMax = 10 * time.Second
	// removalPause separates two attempts to empty a sandbox. It lets an election finish.
	removalPause = 2 * time.Second
	// revocationsMax limits the concurrent revocations of leases.
	revocationsMax = 100
)

// runMarker matches the first key of a run, without the prefix.
var runMarker = regexp.MustCompile(`^run-[0-9a-f]{8}/$`)

// sandbox confines one run to its own keys and leases in a cluster that the benchmark has not started.
//
// All keys of the run begin with root, which is the prefix followed by a random name. The run deletes only that
// range, so it cannot delete the keys of another run or of an application, even if their prefixes overlap.
// The key root itself marks the prefix as taken.
type sandbox struct {
	root      string
	config    clientv3.Config
	controls  []*clientv3.Client // one for each endpoint, not confined to root
	responses atomic.Int64       // messages that the workloads' clients have received
	login     sharedLogin        // of the workloads' clients
	mu        struct {
		sync.Mutex
		leases []clientv3.LeaseID // granted to the workloads' clients
	}
}

// openSandbox checks that every endpoint responds, and takes the prefix if it is empty. The caller must call close.
func openSandbox(ctx context.Context, cfg Config) (_ *sandbox, err error) {
	prefix := cmp.Or(cfg.prefix, defaultPrefix)
	s := &sandbox{root: fmt.Sprintf("%srun-%08x/", prefix, rand.Uint32()), config: plainClient()}
	defer func() {
		if err != nil {
			CloseAll(s.controls)
		}
	}()
	if cfg.configure != nil {
		s.config, err = cfg.configure(cfg.Endpoints)
		if err != nil {
			return nil, err
		}
	}
	for _, endpoint := range cfg.Endpoints {
		err = s.addControl(ctx, endpoint)
		if err != nil {
			return nil, fmt.Errorf("read --prefix %q at %s: %w", prefix, endpoint, err)
		}
	}
	return s, s.claim(context.WithoutCancel(ctx), prefix)
}

// addControl connects to an endpoint, and checks that it serves reads of the run's keys.
func (s *sandbox) addControl(ctx context.Context, endpoint string) error {
	config := s.config
	config.Endpoints = []string{endpoint}
	client, err := clientv3.New(config)
	if err != nil {
		return err
	}
	s.controls = append(s.controls, client)
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	_, err = client.Get(ctx, s.root)
	return err
}

// claim writes the marker if the prefix is empty. It uses one transaction, so only one of several runs succeeds.
func (s *sandbox) claim(ctx context.Context, prefix string) error {
	call, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	resp, err := s.controls[0].Txn(call).
		If(clientv3.Compare(clientv3.CreateRevision(prefix), "=", 0).WithPrefix()).
		Then(clientv3.OpPut(s.root, "")).
		Else(clientv3.OpGet(prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(1))).Commit()
	if err != nil {
		_ = s.remove(ctx, s.controls[0]) // the write may have been applied; the next run reports a marker that remains
		return fmt.Errorf("write to --prefix %q: %w", prefix, err)
	}
	if resp.Succeeded {
		return nil
	}
	for _, kv := range resp.Responses[0].GetResponseRange().GetKvs() {
		if runMarker.Match(kv.Key[len(prefix):]) {
			return fmt.Errorf("--prefix %q has the keys of another benchmark: wait for it, or choose another prefix; if it was killed, %s",
				prefix, removalAdvice(string(kv.Key)))
		}
	}
	return fmt.Errorf("--prefix %q is not empty: choose a prefix that no application uses", prefix)
}

// close removes the run's keys and leases, even if ctx is canceled. It tries each endpoint, and the first one twice.
func (s *sandbox) close(ctx context.Context) error {
	defer CloseAll(s.controls)
	ctx = context.WithoutCancel(ctx)
	err := s.remove(ctx, s.controls[0])
	for i := 1; err != nil && i <= len(s.controls); i++ {
		_ = clock.Sleep(ctx, removalPause) // ctx is never canceled
		err = s.remove(ctx, s.controls[i%len(s.controls)])
	}
	if err != nil {
		return fmt.Errorf("the benchmark could not clean up; %s: %w", removalAdvice(s.root), err)
	}
	return nil
}

func (s *sandbox) remove(ctx context.Context, client *clientv3.Client) error {
	call, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	_, err := client.Delete(call, s.root, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	s.mu.Lock()
	leases := s.mu.leases
	s.mu.Unlock()
	return Times(ctx, len(leases), revocationsMax, func(ctx context.Context, n int) error {
		ctx, cancel := context.WithTimeout(ctx, callMax)
		defer cancel()
		_, err := client.Revoke(ctx, leases[n])
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return nil
		}
		return err
	})
}

// removalAdvice names the shell command that deletes the keys of one run.
func removalAdvice(root string) string {
	return fmt.Sprintf("remove its keys with `etcdctl del --prefix -- '%s'` (its leases expire within %d minutes)",
		strings.ReplaceAll(root, "'", `'\''`), LeaseTTL/60)
}
