package follow

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/offline"
)

// Snapshot saves a snapshot at path and verifies it. The endpoint "" selects any healthy endpoint.
// The snapshot has every write that was acknowledged before the call, and the position is that of its last revision.
// If the download or the verification fails, path is unchanged. The download uses the temporary file path + ".part".
func (s *Source) Snapshot(ctx context.Context, endpoint, path string, report progress.Func) (position Position, err error) {
	part := path + ".part"
	defer os.Remove(part)
	save := func(endpoint string) error {
		m, err := s.dial(ctx, endpoint)
		if err != nil {
			return err
		}
		defer m.close()
		position, err = m.snapshot(ctx, part, report)
		return err
	}
	if endpoint == "" {
		err = s.tryEndpoints(ctx, save)
	} else if err = save(endpoint); err != nil {
		err = fmt.Errorf("%s: %w", endpoint, err)
	}
	if err == nil {
		err = durable.Rename(part, path)
	}
	if err != nil {
		return Position{}, fmt.Errorf("save a snapshot of the source: %w", err)
	}
	return position, nil
}

func (m *member) snapshot(ctx context.Context, path string, report progress.Func) (Position, error) {
	// A snapshot does not name its cluster, so the member is identified before and after the download.
	before, err := m.header(ctx)
	if err != nil {
		return Position{}, err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return Position{}, localError{err}
	}
	defer file.Close()
	if err := m.download(ctx, file, report); err != nil {
		return Position{}, err
	}
	after, err := m.check(ctx, Position{ClusterID: before.GetClusterId(), Term: before.GetRaftTerm(), Revision: before.GetRevision()})
	if err != nil {
		return Position{}, err
	}
	if err := errors.Join(file.Sync(), file.Close()); err != nil {
		return Position{}, localError{err}
	}
	info, err := offline.InspectSnapshot(path, false, report)
	if err != nil {
		return Position{}, err
	}
	if info.Revision > after.GetRevision() {
		return Position{}, fmt.Errorf("the snapshot has revision %d, but the cluster is only at revision %d", info.Revision, after.GetRevision())
	}
	events, err := eventsInFile(path, info.Revision)
	if err != nil {
		return Position{}, err
	}
	w := witnessOf(events)
	return Position{ClusterID: after.GetClusterId(), Term: after.GetRaftTerm(), Revision: info.Revision, Witness: w[:]}, nil
}

// download copies the snapshot as fast as possible, because etcd can neither reuse pages nor grow
// its memory map while a snapshot is open.
func (m *member) download(ctx context.Context, file io.Writer, report progress.Func) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idle := time.AfterFunc(m.limits.bulk, func() { cancel(fmt.Errorf("the source sent no data for %v", m.limits.bulk)) })
	defer idle.Stop()
	rpc, err := pb.NewMaintenanceClient(m.conn).Snapshot(clientv3.WithRequireLeader(ctx), &pb.SnapshotRequest{})
	if err != nil {
		return rpctypes.Error(err)
	}
	for done := int64(0); ; {
		part, err := rpc.Recv()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil:
			return maintenanceError(err)
		}
		if _, err := file.Write(part.Blob); err != nil {
			return localError{err}
		}
		idle.Reset(m.limits.bulk)
		done += int64(len(part.Blob))
		report.Report("downloading the snapshot", done, done+int64(part.RemainingBytes))
	}
}

// eventsInFile returns the events of one revision of a verified snapshot. A key of the bucket "key"
// starts with the revision, and has a suffix if the record is a delete.
func eventsInFile(path string, revision int64) (events []*mvccpb.Event, err error) {
	const putKeyBytes = 17
	prefix := binary.BigEndian.AppendUint64(nil, uint64(revision))
	err = scanFile(path, "key", prefix, func(key, value []byte) error {
		if len(value) == 0 { // The placeholder of a bumped revision.
			return nil
		}
		event := &mvccpb.Event{Kv: &mvccpb.KeyValue{}}
		if len(key) > putKeyBytes {
			event.Type = mvccpb.Event_DELETE
		}
		events = append(events, event)
		return proto.Unmarshal(value, event.Kv)
	})
	return events, err
}

// scanFile calls each for the records of a bucket whose keys start with prefix.
func scanFile(path, bucket string, prefix []byte, each func(key, value []byte) error) error {
	db, err := bbolt.Open(path, 0o400, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	if err != nil {
		return err
	}
	defer db.Close()
	return db.View(func(tx *bbolt.Tx) error {
		records := tx.Bucket([]byte(bucket))
		if records == nil {
			return nil
		}
		cursor := records.Cursor()
		for key, value := cursor.Seek(prefix); key != nil && bytes.HasPrefix(key, prefix); key, value = cursor.Next() {
			if err := each(key, value); err != nil {
				return err
			}
		}
		return nil
	})
}
