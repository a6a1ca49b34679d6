package robustness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"

	natsgo "github.com/nats-io/nats.go"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// What operators do while clients are at work.

// compact compacts the history that every watcher has received.
func compact(_ context.Context, s *scene, _ *rand.Rand, say func(string, ...any)) error {
	return s.operate(func(ctx context.Context, _ *clientv3.Client) error {
		revision, err := s.load.Compact(ctx)
		say("at %d", revision)
		return err
	})
}

func defragment(_ context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error {
	endpoint := s.Endpoints()[r.IntN(len(s.Endpoints()))]
	say("of %s", endpoint)
	return s.operate(func(ctx context.Context, cl *clientv3.Client) error {
		_, err := cl.Defragment(ctx, endpoint)
		return err
	})
}

func snapshot(_ context.Context, s *scene, _ *rand.Rand, _ func(string, ...any)) error {
	return s.operate(func(ctx context.Context, cl *clientv3.Client) error {
		stream, err := cl.Snapshot(ctx)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, stream)
		return err
	})
}

// operate does something that must work, since nothing else is wrong.
func (s *scene) operate(do func(context.Context, *clientv3.Client) error) error {
	ctx, cancel := mending()
	defer cancel()
	cl, err := s.Client()
	if err != nil {
		return err
	}
	defer cl.Close()
	// A store is back a moment before gateways have connected to it again.
	reached := until(ctx, "a store", func() bool {
		err = do(ctx, cl)
		return !errors.Is(rpctypes.Error(err), rpctypes.ErrUnhealthy)
	})
	return errors.Join(reached, err)
}

// scaleGateways asks all gateways but one to stop, and later starts as many. A gateway
// keeps nothing, so these are new ones at addresses that clients know.
func scaleGateways(ctx context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error {
	heal, cancel := mending()
	defer cancel()
	var names []string
	for _, n := range r.Perm(len(s.Endpoints()))[1:] {
		names = append(names, fmt.Sprintf("gatewayd-%d", n+1))
	}
	say("without %v", names)
	for _, name := range names {
		if err := s.Terminate(heal, name); err != nil {
			return err
		}
	}
	s.lasts(ctx, r)
	for _, name := range names {
		if err := s.Restart(name); err != nil {
			return err
		}
	}
	return s.healthy(names)
}

// swapEngine restarts a store with another engine. Half of the time the store loses its directory first, and copies
// another store.
func swapEngine(_ context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error {
	ctx, cancel := mending()
	defer cancel()
	n := 1 + r.IntN(members)
	name := fmt.Sprintf("stored-%d", n)
	engine := "pebble"
	if s.engines[name] == engine {
		engine = "badger"
	}
	s.engines[name] = engine
	say("%s changes to %s", name, engine)
	if err := s.Terminate(ctx, name); err != nil {
		return err
	}
	if r.IntN(2) == 0 {
		if err := os.RemoveAll(filepath.Join(s.MemberDir(fmt.Sprintf("m%d", n)), "store")); err != nil {
			return err
		}
	}
	if err := s.RestartWith(name, "--engine="+engine); err != nil {
		return err
	}
	return s.WaitHealthy(ctx, name)
}

// replaceMember puts a new member with nothing on its disk in the place of another, at
// the same address.
func replaceMember(_ context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error {
	name := fmt.Sprintf("m%d", 1+r.IntN(members))
	say("%s is replaced", name)
	return s.operate(func(ctx context.Context, cl *clientv3.Client) error {
		processes := s.keepers(name)
		if err := s.Wipe(ctx, name); err != nil {
			return err
		}
		args, err := exchange(ctx, cl, name)
		if err != nil {
			return err
		}
		if s.Kind() == harness.Split {
			args = []string{"--join"}
		}
		for i, p := range processes { // what has the log is first
			if i > 0 {
				args = nil
			}
			if err := s.RestartWith(p, args...); err != nil {
				return err
			}
		}
		return until(ctx, "the new member's vote", func() bool {
			list, err := cl.MemberList(ctx)
			return err == nil && !slices.ContainsFunc(list.Members, func(m *pb.Member) bool { return m.Name == "" || m.IsLearner })
		})
	})
}

// exchange removes a member and adds one at the same address, which is started with
// the arguments that it returns.
func exchange(ctx context.Context, cl *clientv3.Client, name string) ([]string, error) {
	list, err := cl.MemberList(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return m.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("no member %s in %v", name, list.Members)
	}
	old := list.Members[i]
	// Both are refused while a member that has just come back is not taken for there.
	if err := until(ctx, "the removal of "+name, func() bool {
		_, err := cl.MemberRemove(ctx, old.ID)
		return err == nil || errors.Is(err, rpctypes.ErrMemberNotFound)
	}); err != nil {
		return nil, err
	}
	if err := until(ctx, "the addition of "+name, func() bool {
		_, err := cl.MemberAdd(ctx, old.PeerURLs)
		return err == nil || errors.Is(err, rpctypes.ErrPeerURLExist)
	}); err != nil {
		return nil, err
	}
	if list, err = cl.MemberList(ctx); err != nil {
		return nil, err
	}
	var initial []string
	for _, m := range list.Members {
		if m.Name == "" {
			m.Name = name
		}
		initial = append(initial, m.Name+"="+m.PeerURLs[0])
	}
	return []string{"--initial-cluster=" + strings.Join(initial, ","), "--initial-cluster-state=existing"}, nil
}

// repeatingBus publishes everything that stores publish once more, late and so out of
// order.
func repeatingBus(ctx context.Context, s *scene, r *rand.Rand, _ func(string, ...any)) error {
	var url string
	for _, p := range s.Processes() {
		if strings.HasPrefix(p.Name, "nats") {
			url = "nats://" + p.Address
		}
	}
	conn, err := natsgo.Connect(url)
	if err != nil {
		return err
	}
	defer conn.Close()
	const again = "Again"
	_, err = conn.Subscribe(">", func(m *natsgo.Msg) {
		if m.Header.Get(again) != "" {
			return
		}
		m.Header = natsgo.Header{again: {"1"}}
		_ = conn.PublishMsg(m) // as well as it can
	})
	if err != nil {
		return err
	}
	s.lasts(ctx, r)
	return nil
}
