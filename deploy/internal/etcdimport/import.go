package etcdimport

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/proto/importpb"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/durable"
)

const (
	// epoch is the epoch of a restored cluster. An empty store needs a state transfer before it follows such a log.
	epoch = 2
	// lockName is the file that keeps two processes from importing into one directory.
	lockName = "etcd-import.lock"
)

// Network connects a member to its peers.
type Network struct {
	// Connect returns a connection to the member with the given peer URLs.
	Connect func(peerURLs []string) (grpc.ClientConnInterface, error)
	// Listen returns the stage that serves services at the member's peer URLs.
	Listen func(services []daemon.Service) daemon.Stage
}

// Run carries out the plan. Afterwards the directory holds a Raft log, unless it is that of a new member.
func (p *Plan) Run(ctx context.Context, network Network, log *slog.Logger) error {
	im := &importer{Plan: p, network: network, log: log, service: &Service{}}
	if p.source == nil {
		return im.keep()
	}
	dir := p.config.Etcd.DataDir
	lock, err := fileutil.TryLockFile(filepath.Join(dir, lockName), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("lock the data directory %s: %w", dir, err)
	}
	defer lock.Close()
	if now, err := readRecord(dir); err != nil || !proto.Equal(now.Record, p.record.Record) {
		return errors.Join(err, fmt.Errorf("another process uses the data directory %s", dir))
	}
	err = daemon.RunStages(ctx, network.Listen([]daemon.Service{im.service}), daemon.Stage{im.run})
	if err == nil && im.service.ballot.Load().GetResult() == nil {
		err = ctx.Err()
	}
	return errors.Join(err, os.RemoveAll(im.scratchDir()))
}

type importer struct {
	*Plan
	network Network
	log     *slog.Logger
	service *Service
	seed    uint64 // of the converted store
}

// keep records the present files of etcd beside the member's own data.
func (im *importer) keep() error {
	if im.recordErr != nil {
		im.log.Warn("reading "+recordName+" failed; this member imports nothing and replaces the file", "err", im.recordErr)
	}
	ballot := im.record.GetBallot()
	if !consensusd.Begun(im.config.ConsensusDir) {
		ballot = nil // the operator has removed the imported data
	}
	if ballot == nil && im.files.Transaction != 0 {
		im.log.Warn("the data directory also holds data of etcd, which this member does not serve", "dir", im.config.Etcd.MemberDir())
	}
	if im.record.Record != nil && im.files.Transaction == 0 {
		// The files may come back, and must not look like a new restore then.
		im.files = etcddir.Fingerprint{Transaction: im.record.Transaction, Modified: im.record.Modified}
		if ballot == im.record.Ballot {
			return nil
		}
	}
	if im.unreadable || im.unchanged() && !im.record.copied && ballot == im.record.Ballot {
		return nil
	}
	return im.publish(ballot)
}

// publish makes a ballot durable and then serves it.
func (im *importer) publish(ballot *importpb.Ballot) error {
	if err := writeRecord(im.config.Etcd.DataDir, im.files, ballot); err != nil {
		return fmt.Errorf("write %s: %w", recordName, err)
	}
	im.service.ballot.Store(ballot)
	return nil
}

// run chooses the source, and creates the member's store and log.
func (im *importer) run(ctx context.Context) (err error) {
	c, source := im.config, im.source
	im.log.Info("found a data directory of etcd; importing it", "dir", c.Etcd.MemberDir(),
		"cluster", fmt.Sprintf("%x", source.ClusterID), "member", fmt.Sprintf("%x", source.MemberID), "term", source.Last.Term, "index", source.Last.Index)
	self := im.firstBallot()
	var result *importpb.Result
	if c.ForceNewCluster {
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
	elected := c.ForceNewCluster
	if elected || result == nil && slices.Contains(self.LatestVoters, self.MemberId) {
		if err := im.convert(); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err := im.clear(); err != nil {
		return err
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
	ballot := &importpb.Ballot{
		ClusterId: source.ClusterID, MemberId: source.MemberID, Term: source.Term, LastTerm: source.Last.Term, LastIndex: source.Last.Index,
		CommittedVoters: source.Committed.Voters(), LatestVoters: source.Latest.Voters(),
	}
	if im.record.pending() && im.unchanged() {
		ballot.Vote = im.record.Ballot.Vote
	}
	return ballot
}

// clear frees the place of the member's own data.
func (im *importer) clear() error {
	// An unfinished import that has no Raft log has never served a client.
	if im.replace && (!im.record.pending() || consensusd.Begun(im.config.ConsensusDir)) {
		return im.moveAside()
	}
	return errors.Join(os.RemoveAll(im.config.StoreDir), os.RemoveAll(im.config.ConsensusDir))
}

// moveAside keeps the data that an import replaces.
func (im *importer) moveAside() error {
	c := im.config
	aside, err := os.MkdirTemp(c.Etcd.DataDir, time.Now().Format("etcd-import.replaced-20060102-150405-"))
	if err != nil {
		return err
	}
	for _, dir := range []string{c.StoreDir, c.ConsensusDir} {
		if err := os.Rename(dir, filepath.Join(aside, filepath.Base(dir))); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("move the member's previous data aside: %w", err)
		}
	}
	im.log.Warn("etcd's files replace the member's previous data, which was moved aside", "to", aside)
	return errors.Join(durable.SyncDir(aside), durable.SyncDir(c.Etcd.DataDir))
}

// finish creates the log, and puts the converted store in its place if this member is the source.
func (im *importer) finish(result *importpb.Result, elected bool) error {
	self := proto.CloneOf(im.service.ballot.Load())
	if elected {
		result.Seed = im.seed
	}
	seed := consensusd.Seed{Cluster: self.ClusterId, Member: self.MemberId, Epoch: epoch, ID: result.Seed, Term: result.Term}
	for _, m := range result.Members {
		seed.Members = append(seed.Members, consensusd.SeedMember{ID: m.Id, Name: m.Name, PeerURLs: m.PeerUrls, ClientURLs: m.ClientUrls, Learner: m.Learner})
	}
	if !slices.ContainsFunc(seed.Members, func(m consensusd.SeedMember) bool { return m.ID == self.MemberId }) {
		return fmt.Errorf("member %x was removed from the etcd cluster; to use the machine again, add it as a new member and give it a new --data-dir", self.MemberId)
	}
	if elected {
		if err := os.Rename(im.convertedDir(), im.config.StoreDir); err != nil {
			return err
		}
	}
	if err := consensusd.CreateLog(im.config.ConsensusDir, seed, im.log); err != nil {
		return fmt.Errorf("create the Raft log: %w", err)
	}
	// A peer must not learn the result while the new directories could still be lost.
	if err := durable.SyncDir(im.config.Etcd.DataDir); err != nil {
		return err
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
	im.log.Info("etcd's files are unchanged and receive no further writes. To go back to etcd with all writes, "+
		"run etcdctl snapshot save, stop all members and restore the file with etcdutl. To go back to the state before the import, "+
		"stop all members and start etcd on the same directories", "dir", im.config.Etcd.MemberDir())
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
