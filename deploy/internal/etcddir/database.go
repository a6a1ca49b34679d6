package etcddir

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/quartet-kv/quartet/services/lib/datadir"
)

// ErrInUse reports that another process has the database open for writing.
var ErrInUse = errors.New("etcd still runs on this data directory: stop it first")

// lockTimeout bounds the wait for an etcd that is about to exit.
const lockTimeout = 2 * time.Second

// database is what the database says of the member. The keys are not read here.
type database struct {
	path        string
	transaction uint64
	applied     uint64 // the consistent index
	members     Members
	removed     map[types.ID]bool
	corrupt     []uint64 // the members with a CORRUPT alarm; 0 if etcd could not tell which
}

// readDatabase uses bbolt directly, because etcd's backend opens a file only for writing. Quartet's
// placeholder counts as a missing file.
func readDatabase(path string) (database, error) {
	d := database{path: path, members: Members{}, removed: map[types.ID]bool{}}
	if datadir.IsPlaceholder(path) {
		return d, fmt.Errorf("the database %s is only a placeholder: %w", path, fs.ErrNotExist)
	}
	db, err := bbolt.Open(path, 0o400, &bbolt.Options{ReadOnly: true, Timeout: lockTimeout})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return d, ErrInUse
	}
	if err == nil {
		defer db.Close()
		err = db.View(d.read)
	}
	if err != nil {
		return d, fmt.Errorf("the database %s: %w", path, err)
	}
	return d, nil
}

func (d *database) read(tx *bbolt.Tx) error {
	d.transaction = uint64(tx.ID())
	each := func(bucket backend.Bucket, f func(k, v []byte) error) error {
		if b := tx.Bucket(bucket.Name()); b != nil {
			return b.ForEach(f)
		}
		return nil
	}
	if meta := tx.Bucket(schema.Meta.Name()); meta != nil {
		if index := meta.Get(schema.MetaConsistentIndexKeyName); index != nil {
			d.applied = binary.BigEndian.Uint64(index)
		}
	}
	return errors.Join(
		each(schema.Members, func(_, v []byte) error {
			var m membership.Member
			err := json.Unmarshal(v, &m)
			d.members[m.ID] = m
			return err
		}),
		each(schema.MembersRemoved, func(k, _ []byte) error {
			id, err := types.IDFromString(string(k))
			d.removed[id] = true
			return err
		}),
		each(schema.Alarm, func(k, _ []byte) error {
			var alarm pb.AlarmMember
			err := proto.Unmarshal(k, &alarm)
			if alarm.Alarm == pb.AlarmType_CORRUPT {
				d.corrupt = append(d.corrupt, alarm.MemberID)
			}
			return err
		}),
	)
}
