package etcddir

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3alarm"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/offline"
)

// v2Field is the field that only requests of the v2 API have. etcd 3.4 publishes member names with them.
const v2Field = 2

// Database returns the path of a database that contains every entry of the WAL, committed or not. That
// is etcd's own file if it lacks nothing, and otherwise a copy in the directory scratch.
func (d *Dir) Database(scratch string, report progress.Func) (path string, err error) {
	requests, err := d.unapplied()
	if err != nil || len(requests) == 0 {
		return d.db.path, err
	}
	// A corrupt page would panic in one of etcd's goroutines.
	if _, err := offline.InspectSnapshot(d.db.path, true, report); err != nil {
		return "", err
	}
	path = filepath.Join(scratch, "db")
	if err := copyFile(d.db.path, path, report); err != nil {
		return "", fmt.Errorf("copy etcd's database: %w", err)
	}
	report.Report("applying etcd's WAL", 0, 0)
	if err := d.replay(path, requests); err != nil {
		return "", fmt.Errorf("apply etcd's WAL to a copy of its database: %w", err)
	}
	return path, nil
}

// unapplied returns the requests after the consistent index that can change keys, leases, auth or alarms.
func (d *Dir) unapplied() (requests []*pb.InternalRaftRequest, err error) {
	for _, e := range d.log.entries {
		if e.GetIndex() <= d.db.applied || e.GetType() != raftpb.EntryNormal || len(e.Data) == 0 || isV2(e.Data) {
			continue
		}
		r := &pb.InternalRaftRequest{}
		if err := proto.Unmarshal(e.Data, r); err != nil {
			return nil, fmt.Errorf("decode entry %d of etcd's WAL: %w", e.GetIndex(), err)
		}
		if r.Range == nil && r.Authenticate == nil && r.ClusterVersionSet == nil && r.ClusterMemberAttrSet == nil && r.DowngradeInfoSet == nil {
			requests = append(requests, r)
		}
	}
	return requests, nil
}

func isV2(request []byte) bool {
	for len(request) > 0 {
		field, _, n := protowire.ConsumeField(request)
		if n < 0 || field == v2Field {
			return n >= 0
		}
		request = request[n:]
	}
	return false
}

func copyFile(from, to string, report progress.Func) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	info, err := source.Stat()
	if err != nil {
		return err
	}
	target, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.MultiWriter(target, report.Begin("copying etcd's database", info.Size())), source)
	return errors.Join(err, target.Close())
}

// replay applies requests to the database at path with etcd's state machine.
func (d *Dir) replay(path string, requests []*pb.InternalRaftRequest) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer recoverCorruption(&err)
	config := backend.DefaultBackendConfig(logger)
	config.Path, config.UnsafeNoFsync, config.MmapSize = path, true, 0
	be := backend.New(config)
	cluster := membership.NewCluster(logger)
	minTTL := math.Ceil(1.5 * d.config.ElectionTimeout.Seconds())
	// The lessor must exist before the store, which attaches the keys to it. It is never promoted, so
	// it expires nothing.
	lessor := lease.NewLessor(logger, be, cluster, lease.LessorConfig{MinLeaseTTL: int64(minTTL), CheckpointPersist: true})
	kv := mvcc.NewStore(logger, be, lessor, mvcc.StoreConfig{})
	tokens, err := auth.NewTokenProvider(logger, "", nil, 0)
	if err != nil {
		return err
	}
	users := auth.NewAuthStore(logger, schema.NewAuthBackend(logger, be), tokens, bcrypt.DefaultCost)
	alarms, err := v3alarm.NewAlarmStore(logger, schema.NewAlarmBackend(logger, be))
	if err != nil {
		return err
	}
	applier := apply.NewUberApplier(apply.ApplierOptions{
		Logger: logger, Backend: be, KV: kv, Lessor: lessor, AuthStore: users, AlarmStore: alarms, Cluster: cluster,
		RaftStatus: noRaft{}, QuotaBackendBytesCfg: -1, WarningApplyDuration: math.MaxInt64,
	})
	for _, r := range requests {
		// A request that fails here has failed in etcd too, unless etcd checked fewer permissions.
		result := applier.Apply(&apply.InternalRaftRequestWrapper{InternalRaftRequest: r, SkipRangeExecution: r.Txn != nil}, membership.ApplyBoth)
		if r.Txn != nil && errors.Is(result.Err, auth.ErrPermissionDenied) {
			user := &auth.AuthInfo{Username: r.Header.GetUsername(), Revision: r.Header.GetAuthRevision()}
			if apply.CheckTxnAuth(users, user, lessor, checkedByAllReleases(r.Txn)) == nil {
				err = fmt.Errorf("only some releases of etcd permit a transaction of user %q in it: "+
					"start etcd once on all members and stop it cleanly, so that its database has the outcome", user.Username)
				break
			}
		}
	}
	// These calls are not deferred: after a panic, etcd may still hold the locks that they need.
	lessor.Stop()
	return errors.Join(err, users.Close(), kv.Close(), be.Close())
}

// checkedByAllReleases returns the part of a transaction whose permissions every release checks. Older
// releases skip nested transactions, and the lease and the previous value of a put.
func checkedByAllReleases(txn *pb.TxnRequest) *pb.TxnRequest {
	txn = proto.CloneOf(txn)
	for _, op := range slices.Concat(txn.Success, txn.Failure) {
		if put := op.GetRequestPut(); put != nil {
			put.Lease, put.PrevKv = 0, false
		}
		if op.GetRequestTxn() != nil {
			op.Request = nil
		}
	}
	return txn
}

// noRaft fills the headers of the responses, which nobody reads.
type noRaft struct{}

func (noRaft) MemberID() types.ID     { return 0 }
func (noRaft) Leader() types.ID       { return 0 }
func (noRaft) CommittedIndex() uint64 { return 0 }
func (noRaft) AppliedIndex() uint64   { return 0 }
func (noRaft) Term() uint64           { return 0 }
