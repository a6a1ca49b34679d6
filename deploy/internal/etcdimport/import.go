package etcdimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/proto/importpb"
	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// epoch is the epoch of a restored cluster. An empty store needs a state transfer before it follows such a log.
const epoch = 2

// Config holds the member's settings for an import.
type Config struct {
	Engine string
	// ForceNewCluster imports this member's data without asking its peers.
	ForceNewCluster bool
	Network         Network
}

// Network connects a member to its peers.
type Network struct {
	// Connect returns a connection to the member with the given peer URLs.
	Connect func(peerURLs []string) (grpc.ClientConnInterface, error)
	// Listen returns the stage that serves services at the member's peer URLs.
	Listen func(services []daemon.Service) daemon.Stage
}

// Run carries out a plan whose action is install.Import. Afterwards the directory holds a Raft log.
func Run(ctx context.Context, plan install.Plan, c Config, log *slog.Logger) (err error) {
	im := &importer{Config: c, plan: plan, log: log, service: &Service{}}
	if im.source, err = etcddir.Read(plan.Config.Etcd); err != nil {
		return err
	}
	if im.work, err = plan.StageImport(); err != nil {
		return err
	}
	defer im.work.Close()
	err = daemon.RunStages(ctx, c.Network.Listen([]daemon.Service{im.service}), daemon.Stage{im.run})
	if im.service.ballot.Load().GetResult() != nil {
		return err
	}
	return errors.Join(cmp.Or(err, ctx.Err()), plan.Config.FS.RemoveAll(im.work.Path("")))
}

type importer struct {
	Config
	plan    install.Plan
	source  *etcddir.Dir
	work    *install.Work
	log     *slog.Logger
	service *Service
	seed    uint64 // of the converted store
}

// publish makes a ballot durable and then serves it.
func (im *importer) publish(ballot *importpb.Ballot) error {
	if err := im.plan.SaveBallot(im.work, ballot, im.log); err != nil {
		return err
	}
	im.service.ballot.Store(ballot)
	return nil
}

// run chooses the source, and creates the member's store and log.
func (im *importer) run(ctx context.Context) (err error) {
	source := im.source
	im.log.Info("found a data directory of etcd; importing it", "dir", im.plan.Config.Etcd.MemberDir(),
		"cluster", fmt.Sprintf("%x", source.ClusterID), "member", fmt.Sprintf("%x", source.MemberID), "term", source.Last.Term, "index", source.Last.Index)
	self := im.firstBallot()
	var result *importpb.Result
	if im.ForceNewCluster {
		m, ok := source.Latest[types.ID(self.MemberId)]
		if !ok {
			return errors.New("--force-new-cluster: etcd's log does not list this member; use the data of another member")
		}
		m.IsLearner = false
		result = resultOf(self.MemberId, ballots{self.MemberId: self}, etcddir.Members{m.ID: m})
	} else {
		seen, _ := im.poll(ctx, self)
		result = seen.result()
	}
	// A member converts before it stands for election, so that its failure does not block the others.
	elected := im.ForceNewCluster
	if elected || result == nil && slices.Contains(self.LatestVoters, self.MemberId) {
		if err := im.convert(); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err := im.publish(self); err != nil {
		return err
	}
	if result == nil {
		if result, elected, err = im.agree(ctx); err != nil {
			return err
		}
	}
	return im.finish(result, elected)
}

// firstBallot returns the member's ballot, with the vote of an interrupted import.
func (im *importer) firstBallot() *importpb.Ballot {
	source := im.source
	return &importpb.Ballot{
		ClusterId: source.ClusterID, MemberId: source.MemberID, Term: source.Term, LastTerm: source.Last.Term, LastIndex: source.Last.Index,
		CommittedVoters: source.Committed.Voters(), LatestVoters: source.Latest.Voters(), Vote: im.plan.EarlierVote(),
	}
}

// finish installs a new log, and also the converted store if this member is the source.
func (im *importer) finish(result *importpb.Result, elected bool) error {
	self := proto.CloneOf(im.service.ballot.Load())
	if elected {
		if err := im.work.Require(install.StoreDir); err != nil {
			return err
		}
		result.Seed = im.seed
	}
	seed := consensusd.Seed{Cluster: self.ClusterId, Member: self.MemberId, Epoch: epoch, ID: result.Seed, Term: result.Term}
	for _, m := range result.Members {
		seed.Members = append(seed.Members, consensusd.SeedMember{ID: m.Id, Name: m.Name, PeerURLs: m.PeerUrls, ClientURLs: m.ClientUrls, Learner: m.Learner})
	}
	if !slices.ContainsFunc(seed.Members, func(m consensusd.SeedMember) bool { return m.ID == self.MemberId }) {
		return fmt.Errorf("member %x was removed from the etcd cluster; to use the machine again, add it as a new member and give it a new --data-dir", self.MemberId)
	}
	if !elected {
		if err := im.plan.Config.FS.RemoveAll(im.work.Path(install.StoreDir)); err != nil {
			return err
		}
	}
	if err := consensusd.CreateLog(im.work.Path(install.LogDir), seed, im.log); err != nil {
		return fmt.Errorf("create the Raft log: %w", err)
	}
	self.Result = result
	if err := im.publish(self); err != nil {
		return err
	}
	if elected {
		im.log.Info("imported etcd's data")
	} else {
		im.log.Info("the imported data is copied from the member with the latest log of etcd", "source", fmt.Sprintf("%x", result.Source))
	}
	im.log.Info("etcd's files receive no further writes, and are moved aside once a quorum has the data. To go back to etcd, "+
		"run etcdctl snapshot save, stop all members and restore the file with etcdutl", "dir", im.plan.Config.Etcd.MemberDir())
	return nil
}

// resultOf returns the result for a source. The term does not go back, because some clients take a
// lower term in the same cluster for a stale member.
func resultOf(source uint64, seen ballots, members etcddir.Members) *importpb.Result {
	result := &importpb.Result{Source: source, LastIndex: seen[source].LastIndex, LastTerm: seen[source].LastTerm}
	for _, ballot := range seen {
		result.Term = max(result.Term, ballot.Term)
	}
	for id, m := range members {
		result.Members = append(result.Members, &importpb.Member{Id: uint64(id), Name: m.Name, PeerUrls: m.PeerURLs, ClientUrls: m.ClientURLs, Learner: m.IsLearner})
	}
	return result
}
