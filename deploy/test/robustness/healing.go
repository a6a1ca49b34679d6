package robustness

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// needsSelfHeal reports whether the named fault requires members with --self-heal.
func needsSelfHeal(fault string) bool { return fault == "wipe" || fault == "damage" }

// wipeAny restarts a random member with an empty directory.
func wipeAny(_ context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error {
	member := s.Members()[r.IntN(members)].Name
	say("of %s", member)
	return s.wipe(member, false)
}

// wipe restarts a member with an empty directory, and waits until it votes under a new ID. With interrupt, the
// member loses its directory again as soon as it has that ID.
func (s *scene) wipe(member string, interrupt bool) error {
	return s.repairs(member, func(ctx context.Context) error {
		old, err := s.WaitVoter(ctx, member, 0)
		if err != nil {
			return err
		}
		replaced := s.logsNext(s.DataProcesses(member)[0], "this member has replaced itself")
		err = errors.Join(s.Wipe(ctx, member), s.RestartMember(member))
		if err == nil && interrupt {
			err = errors.Join(until(ctx, "the start of the repair", replaced), s.Wipe(ctx, member), s.RestartMember(member))
		}
		if err == nil {
			_, err = s.WaitVoter(ctx, member, old)
		}
		return err
	})
}

// callWithin is longer than any change of leader.
const callWithin = 15 * time.Second

// logsNext returns a condition that holds once a process has logged text after this call.
func (s *scene) logsNext(process, text string) func() bool {
	from := len(s.Log(process))
	return func() bool { return strings.Contains(s.Log(process)[from:], text) }
}

// repairs injects a fault into one member of an intact cluster, and waits until the cluster is intact again.
// It fails if a client of another member gets an error in that time.
func (s *scene) repairs(member string, inject func(context.Context) error) error {
	ctx, cancel := mending()
	defer cancel()
	if err := s.waitIntact(ctx); err != nil {
		return err
	}
	var bystanders errgroup.Group
	for _, m := range s.Members() {
		if m.Name != member {
			bystanders.Go(func() error { return s.useWithoutError(ctx, m) })
		}
	}
	err := inject(ctx)
	if err == nil {
		err = s.waitIntact(ctx)
	}
	cancel()
	return errors.Join(err, bystanders.Wait())
}

// useWithoutError writes and reads at one member until ctx ends. It bypasses the client's retries.
func (s *scene) useWithoutError(ctx context.Context, m harness.Member) error {
	cl, err := s.Client(m.Endpoint)
	if err != nil {
		return err
	}
	defer cl.Close()
	kv, key := pb.NewKVClient(cl.ActiveConnection()), []byte("bystander")
	for pause(ctx) == nil {
		call, cancel := context.WithTimeout(context.WithoutCancel(ctx), callWithin)
		_, errPut := kv.Put(call, &pb.PutRequest{Key: key})
		_, errGet := kv.Range(call, &pb.RangeRequest{Key: key})
		cancel()
		if err := errors.Join(errPut, errGet); err != nil {
			return fmt.Errorf("a client of %s got an error: %w", m.Name, err)
		}
	}
	return nil
}

func (s *scene) runs(process string) bool {
	return slices.ContainsFunc(s.Processes(), func(p harness.Process) bool { return p.Name == process })
}

// waitIntact waits until checkIntact passes for a new write. It fails at once if a member's process has exited.
func (s *scene) waitIntact(ctx context.Context) error {
	cl, err := s.Client()
	if err != nil {
		return err
	}
	defer cl.Close()
	var put *clientv3.PutResponse
	for {
		for _, m := range s.Members() {
			for _, name := range s.DataProcesses(m.Name) {
				if !s.runs(name) {
					return fmt.Errorf("%s has exited", name)
				}
			}
		}
		previous := err
		try, cancel := context.WithTimeout(ctx, callWithin)
		if put == nil {
			put, err = cl.Put(try, "intact", "")
		}
		if put != nil {
			err = s.checkIntact(try, cl, put.Header.Revision)
		}
		cancel()
		if err == nil {
			return nil
		}
		if pause(ctx) != nil {
			return fmt.Errorf("the cluster is not intact: %w", errors.Join(previous, err))
		}
	}
}

// checkIntact requires that all stores have the same hash at a revision, that every member is a voter with a
// leader and without alarms, and that the cluster has no other members.
func (s *scene) checkIntact(ctx context.Context, cl *clientv3.Client, revision int64) error {
	list, err := cl.MemberList(ctx)
	if err != nil {
		return err
	}
	hashes := make(map[uint32]bool)
	for _, m := range s.Members() {
		hash, err := cl.HashKV(ctx, m.Endpoint, revision)
		if err != nil {
			return fmt.Errorf("hash of %s: %w", m.Name, err)
		}
		hashes[hash.Hash] = true
		status, err := cl.Status(ctx, m.Endpoint)
		if err != nil {
			return fmt.Errorf("status of %s: %w", m.Name, err)
		}
		votes := func(row *pb.Member) bool {
			return row.Name == m.Name && row.ID == hash.Header.MemberId && !row.IsLearner
		}
		if !slices.ContainsFunc(list.Members, votes) || status.Leader == 0 || len(status.Errors) > 0 {
			return fmt.Errorf("%s has the status %v among the members %v", m.Name, (*pb.StatusResponse)(status), list.Members)
		}
	}
	if len(hashes) != 1 || len(list.Members) != len(s.Members()) {
		return fmt.Errorf("the members %v have %d different hashes", list.Members, len(hashes))
	}
	return nil
}
