package etcdimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/importpb"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// pollInterval is the pause between two rounds of requests, and pollTimeout bounds one round.
	pollInterval = 50 * time.Millisecond
	pollTimeout  = 2 * time.Second
	// stragglerWait is how long a member that sees a quorum waits for the other voters before it votes.
	stragglerWait = time.Second
	// waitLogInterval is the time between two log lines about a wait.
	waitLogInterval = 10 * time.Second
)

// agree takes part in the election. It returns the result of a peer, or the result that this member
// is to publish. It waits as long as it takes, as etcd waits for a quorum.
func (im *importer) agree(ctx context.Context) (result *importpb.Result, elected bool, err error) {
	var quorumSince time.Time
	logged := time.Now()
	for {
		self := im.service.ballot.Load()
		seen, failures := im.poll(ctx, self)
		if result := seen.result(); result != nil {
			return result, false, nil
		}
		if candidate := seen.choose(self); self.Vote == 0 && candidate != 0 {
			if quorumSince.IsZero() {
				quorumSince = time.Now()
			}
			if len(seen.missing(self)) == 0 || time.Since(quorumSince) >= stragglerWait {
				self = proto.CloneOf(self)
				self.Vote = candidate
				if err := im.publish(self); err != nil {
					return nil, false, err
				}
				seen[self.MemberId] = self
			}
		}
		if seen.elected(self) {
			return resultOf(im.source.MemberID, seen, im.source.Latest), true, nil
		}
		if time.Since(logged) >= waitLogInterval {
			logged = time.Now()
			im.logWait(self, seen, failures)
		}
		if err := clock.Sleep(ctx, pollInterval); err != nil {
			return nil, false, err
		}
	}
}

// poll requests the ballots of all peers. It also returns the reason for each ballot that is missing.
func (im *importer) poll(ctx context.Context, self *importpb.Ballot) (seen ballots, failures []string) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	peers := maps.Clone(im.source.Committed)
	maps.Copy(peers, im.source.Latest)
	seen = ballots{self.MemberId: self}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for id, peer := range peers {
		if uint64(id) == self.MemberId {
			continue
		}
		wg.Go(func() {
			ballot, err := im.getBallot(ctx, peer)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failures = append(failures, fmt.Sprintf("%s %v: %v", peer.Name, peer.PeerURLs, err))
				return
			}
			seen[ballot.MemberId] = ballot
		})
	}
	wg.Wait()
	return seen, failures
}

func (im *importer) getBallot(ctx context.Context, peer membership.Member) (*importpb.Ballot, error) {
	conn, err := im.Network.Connect(peer.PeerURLs)
	if err != nil {
		return nil, err
	}
	ballot, err := importpb.NewImportClient(conn).GetBallot(ctx, &importpb.GetBallotRequest{})
	if err != nil {
		return nil, err
	}
	if ballot.ClusterId != im.source.ClusterID || ballot.MemberId != uint64(peer.ID) {
		return nil, fmt.Errorf("it is member %x of cluster %x, not member %s of cluster %x", ballot.MemberId, ballot.ClusterId, peer.ID, im.source.ClusterID)
	}
	if ballot.Result != nil {
		return ballot, im.checkResult(ctx, conn, ballot.Result)
	}
	return ballot, nil
}

// checkResult refuses the result of an earlier import. Such a result has the same IDs if the cluster was
// restored with the same flags, or if etcd has run again.
func (im *importer) checkResult(ctx context.Context, peer grpc.ClientConnInterface, result *importpb.Result) error {
	if err := coversCommit(result, etcddir.Position{Term: im.source.CommitTerm, Index: im.source.Commit}); err != nil {
		return err
	}
	st, err := consensuspb.NewConsensusClient(peer).GetStatus(ctx, &consensuspb.GetStatusRequest{})
	if err != nil {
		return err // the peer is starting its daemons
	}
	started := func(m *consensuspb.Member) bool { return m.Id == im.source.MemberID && m.Log != 0 }
	if slices.ContainsFunc(st.Members, started) || slices.Contains(st.Removed, im.source.MemberID) {
		return errors.New("it serves an earlier import, in which this member has already taken part; " +
			"restore the other members too, or add this machine as a new member with an empty --data-dir")
	}
	return nil
}

// coversCommit returns an error if a result cannot contain a committed entry of etcd's log. The index alone
// does not show this: if etcd ran again without the source, it has replaced the source's uncommitted entries.
func coversCommit(result *importpb.Result, commit etcddir.Position) error {
	term := cmp.Or(result.LastTerm, result.Term) // Term is an upper bound
	if result.LastIndex >= commit.Index && term >= commit.Term {
		return nil
	}
	return fmt.Errorf("it serves an earlier import, which ends at entry %d in term %d of etcd's log, while entry %d of term %d is committed",
		result.LastIndex, term, commit.Index, commit.Term)
}

func (im *importer) logWait(self *importpb.Ballot, seen ballots, failures []string) {
	if self.Vote != 0 && !seen.has(self.Vote) {
		im.log.Warn("waiting for the member that was elected to supply etcd's data. If it is permanently lost, stop all members, "+
			"remove the file "+install.RecordName+" from each data directory, and start them again", "source", fmt.Sprintf("%x", self.Vote), "unreachable", failures)
		return
	}
	im.log.Warn("waiting for more members to start Quartet on their etcd data; Quartet and etcd cannot form one cluster, "+
		"so stop etcd on all members. Only if you have checked on their machines that the others are permanently lost, start this member once with --force-new-cluster",
		"unreachable", failures)
}
