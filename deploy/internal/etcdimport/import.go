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

	systemd "github.com/coreos/go-systemd/v22/daemon"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/proto/importpb"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/progress"
	"github.com/quartet-kv/quartet/stored"
)

const (
	// epoch is that of a restored cluster. An empty store does not follow such a log, but is filled.
	epoch = 2
	// startExtension is the longest time without a progress report that systemd is asked to allow.
	startExtension = 10 * time.Minute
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
	if err := im.begin(); err != nil {
		return err
	}
	err = daemon.RunStages(ctx, network.Listen([]daemon.Service{im.service}), daemon.Stage{im.run})
	if err == nil && im.service.ballot.Load().Result == nil {
		return ctx.Err()
	}
	return err
}

type importer struct {
	*Plan
	network Network
	log     *slog.Logger
	service *Service
}

// keep records the present files of etcd beside the member's own data.
func (im *importer) keep() error {
	ballot := im.record.GetBallot()
	if ballot == nil && im.files.Modified != 0 {
		im.log.Warn("the data directory also holds data of etcd, which this member does not serve", "dir", im.config.Etcd.MemberDir())
	}
	if !consensusd.Begun(im.config.ConsensusDir) {
		ballot = nil // the operator has removed the imported data
	}
	if im.unchanged() && !im.record.copied && ballot == im.record.Ballot {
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

// begin clears the place of the member's own data and publishes the ballot.
func (im *importer) begin() error {
	c, source := im.config, im.source
	im.log.Info("found a data directory of etcd; importing it", "dir", c.Etcd.MemberDir(),
		"cluster", fmt.Sprintf("%x", source.ClusterID), "member", fmt.Sprintf("%x", source.MemberID), "term", source.Last.Term, "index", source.Last.Index)
	if _, ok := source.Latest[types.ID(source.MemberID)]; !ok && c.ForceNewCluster {
		return errors.New("--force-new-cluster: etcd's log does not list this member; use the data of another member")
	}
	// An unfinished import that has no Raft log has never served a client.
	if im.replace && (!im.record.pending() || consensusd.Begun(c.ConsensusDir)) {
		if err := im.moveAside(); err != nil {
			return err
		}
	}
	for _, dir := range []string{c.StoreDir, c.ConsensusDir, im.scratchDir()} {
		if err := emptyDir(dir); err != nil {
			return err
		}
	}
	ballot := &importpb.Ballot{
		ClusterId: source.ClusterID, MemberId: source.MemberID, Term: source.Term, LastTerm: source.Last.Term, LastIndex: source.Last.Index,
		CommittedVoters: source.Committed.Voters(), LatestVoters: source.Latest.Voters(),
	}
	if im.record.pending() && im.unchanged() {
		ballot.Vote = im.record.Ballot.Vote
	}
	return im.publish(ballot)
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
	return errors.Join(syncDir(aside), syncDir(c.Etcd.DataDir))
}

// emptyDir removes the content of a directory. The directory stays, because it may be a mount point.
func emptyDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if e.Name() != "lost+found" {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	return err
}

// run chooses the source, and creates the member's store and log.
func (im *importer) run(ctx context.Context) (err error) {
	self := im.service.ballot.Load()
	result, elected := resultOf(self.MemberId, ballots{self.MemberId: self}, im.source.Latest), true
	if im.config.ForceNewCluster {
		result.Members = slices.DeleteFunc(result.Members, func(m *importpb.Member) bool { return m.Id != self.MemberId })
		result.Members[0].Learner = false
	} else if result, elected, err = im.agree(ctx); err != nil {
		return err
	}
	seed := consensusd.Seed{Cluster: self.ClusterId, Member: self.MemberId, Epoch: epoch, Term: result.Term}
	for _, m := range result.Members {
		seed.Members = append(seed.Members, consensusd.SeedMember{ID: m.Id, Name: m.Name, PeerURLs: m.PeerUrls, Learner: m.Learner})
	}
	if !slices.ContainsFunc(seed.Members, func(m consensusd.SeedMember) bool { return m.ID == self.MemberId }) {
		return fmt.Errorf("member %x was removed from the etcd cluster; to use the machine again, add it as a new member and give it a new --data-dir", self.MemberId)
	}
	if elected {
		if err := im.convert(); err != nil {
			return err
		}
	}
	if err := consensusd.CreateLog(im.config.ConsensusDir, seed, im.log); err != nil {
		return fmt.Errorf("create the Raft log: %w", err)
	}
	// A peer must not learn the result while the new directories could still be lost.
	if err := syncDir(im.config.Etcd.DataDir); err != nil {
		return err
	}
	self = proto.CloneOf(im.service.ballot.Load())
	self.Result = result
	if err := im.publish(self); err != nil {
		return err
	}
	im.log.Info("imported etcd's data; etcd's files are unchanged and receive no further writes. To go back to etcd with all writes, "+
		"run etcdctl snapshot save, stop all members and restore the file with etcdutl. To go back to the state before the import, "+
		"stop all members and start etcd on the same directories", "source", fmt.Sprintf("%x", result.Source), "dir", im.config.Etcd.MemberDir())
	return nil
}

// convert creates the store from etcd's database and log.
func (im *importer) convert() (err error) {
	if err := os.MkdirAll(im.scratchDir(), 0o700); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(im.scratchDir())) }()
	report := im.logProgress()
	path, err := im.source.Database(im.scratchDir(), report)
	if err != nil {
		return err
	}
	restore := stored.RestoreConfig{File: path, Unchecked: true, DataDir: im.config.StoreDir, Engine: im.config.Engine, Epoch: epoch}
	if err := stored.Restore(restore, im.log, report); err != nil {
		return fmt.Errorf("convert etcd's database: %w", err)
	}
	return nil
}

func (im *importer) logProgress() progress.Func {
	extendStartTimeout()
	logged := time.Now()
	return func(step string, done, total int64) {
		if time.Since(logged) >= waitLogInterval {
			logged = time.Now()
			extendStartTimeout()
			im.log.Info("converting etcd's data", "step", step, "done", done, "total", total)
		}
	}
}

// extendStartTimeout keeps systemd from killing a member whose conversion makes progress.
func extendStartTimeout() {
	// A failure leaves the unit's own timeout, and the next start repeats the conversion.
	_, _ = systemd.SdNotify(false, fmt.Sprint("EXTEND_TIMEOUT_USEC=", startExtension.Microseconds()))
}

// resultOf returns the result for a source. The term does not go back, because some clients take a
// lower term in the same cluster for a stale member.
func resultOf(source uint64, seen ballots, members etcddir.Members) *importpb.Result {
	result := &importpb.Result{Source: source, LastIndex: seen[source].LastIndex}
	for _, ballot := range seen {
		result.Term = max(result.Term, ballot.Term)
	}
	for id, m := range members {
		result.Members = append(result.Members, &importpb.Member{Id: uint64(id), Name: m.Name, PeerUrls: m.PeerURLs, Learner: m.IsLearner})
	}
	return result
}
