package offline

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

var errNoRoot = errors.New("authentication may have been enabled, but the user root is unreadable, so nobody could administer " +
	"the restored cluster; run the command again with --disable-auth, and enable authentication before clients can connect")

// SalvageOptions are the options of Salvage.
type SalvageOptions struct {
	// File is the snapshot to create. Its directory also takes the temporary files.
	File string
	// DisableAuth turns authentication off in the snapshot. The users and roles stay.
	DisableAuth bool
	// List receives one line for each lost or uncertain key, lease, user and role.
	List io.Writer
}

// Salvaged describes the result of Salvage.
type Salvaged struct {
	// Keys and Revision are those of the snapshot.
	Keys, Revision int64
	// Position is the readable part of what the function Position returns. The snapshot may lack later entries.
	Position *consensuspb.DeliverStart
	// Lost and Uncertain count the lines of the list. The snapshot includes the uncertain items.
	Lost, Uncertain int64
	// Incomplete is true if items may be missing that the list does not name.
	Incomplete  bool
	AuthEnabled bool
}

// Salvage writes the readable data of a corrupt store to a snapshot, and lists what is lost. The store may be fenced.
// Salvage changes none of its files.
func Salvage(dataDir, engineName string, o SalvageOptions, log *slog.Logger, report progress.Func) (result Salvaged, err error) {
	d, release, err := lockDir(dataDir, engineName, log)
	if err != nil {
		return result, err
	}
	defer release()
	if !rowstore.Exists(vfs.Default, d.StorePath()) {
		return result, fmt.Errorf("%s holds no segments: set --data-dir to the store's directory, such as default.etcd/store, "+
			"and omit --engine", d.StorePath())
	}
	if _, err := os.Lstat(o.File); err == nil {
		return result, fmt.Errorf("%s exists and may be a backup; choose another file name", o.File)
	}
	temporary := o.File + ".salvaging"
	if err := errors.Join(os.RemoveAll(temporary), os.Mkdir(temporary, 0o700)); err != nil { // a killed run leaves it
		return result, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(temporary)) }()
	rows, err := d.OpenSalvage(temporary, report)
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, rows.Close()) }()

	report.Report("writing the snapshot", 0, 0)
	s, part := salvager{list: bufio.NewWriter(o.List)}, filepath.Join(temporary, "snapshot")
	s.Position = &consensuspb.DeliverStart{After: rows.Position.Log.Proto()}
	s.Revision = max(rows.Revision, mvcc.FirstRevision) + 1 // the loss is a change
	err = etcdfile.WriteCurrent(part, s.Revision, func(add func(engine.Row) error) error {
		s.add = add
		if err := rows.Each(s.take); err != nil {
			return err
		}
		return s.finishAuth(o.DisableAuth)
	})
	if err := errors.Join(err, s.list.Flush()); err != nil {
		return result, err
	}
	if err := durable.Rename(part, o.File); err != nil {
		return result, err
	}
	s.Incomplete = rows.Incomplete
	return s.Salvaged, nil
}

// salvager passes rows to the snapshot and to the list.
type salvager struct {
	Salvaged
	add  func(engine.Row) error
	list *bufio.Writer // its Flush returns any error

	settings        *auth.State // nil if they are lost or were never written
	settingsCurrent bool
	usesAuth        bool // some row of authentication exists
	hasRoot         bool
}

func (s *salvager) take(r engine.Row, verdict rowstore.Verdict) (err error) {
	kind := r.Key[0]
	if kind != row.PrefixKey && kind != row.PrefixLease && kind != row.PrefixAuth {
		s.identify(r)
		return nil // a restore derives or drops the other rows
	}
	switch verdict {
	case rowstore.Uncertain:
		s.Uncertain++
		fmt.Fprintln(s.list, "uncertain", describeRow(r.Key))
	case rowstore.Lost:
		s.Lost++
		fmt.Fprintln(s.list, "lost", describeRow(r.Key))
	case rowstore.LostLong:
		s.Lost++
		fmt.Fprintln(s.list, "lost", describeRow(r.Key), "(truncated)")
	}
	s.usesAuth = s.usesAuth || kind == row.PrefixAuth
	switch {
	case r.Value == nil:
		return nil
	case kind == row.PrefixKey:
		s.Keys++
	case kind == row.PrefixAuth && r.Key[1] == row.AuthHead:
		s.settings, err = auth.Decode(r.Value)
		s.settingsCurrent = verdict == rowstore.Current
		return err
	case string(r.Key) == string(row.AuthKey(row.AuthUser, auth.Root)):
		s.hasRoot = true
	}
	return s.add(r)
}

// identify notes the IDs of the cluster and of the history, if the row has one. An unreadable ID stays unknown.
func (s *salvager) identify(r engine.Row) {
	switch string(r.Key) {
	case string(row.MetaKey()):
		if meta, err := row.DecodeMeta(r.Value); err == nil {
			s.Position.ClusterId = meta.ClusterID
		}
	case string(row.HistoryIDKey()):
		if history, err := row.DecodeHistoryID(r.Value); err == nil && uint64(history.Epoch) == s.Position.After.GetEpoch() {
			s.Position.History = history.ID
		}
	}
}

// finishAuth writes the authentication settings. Authentication is enabled unless it is known to be off.
func (s *salvager) finishAuth(disable bool) error {
	if !s.usesAuth {
		return nil
	}
	if s.settings == nil {
		s.settings = auth.New()
	}
	s.AuthEnabled = !disable && (s.settings.Enabled || !s.settingsCurrent)
	if s.AuthEnabled && !s.hasRoot {
		return errNoRoot
	}
	s.settings.Enabled = s.AuthEnabled
	return s.add(engine.Row{Key: row.AuthKey(row.AuthHead, ""), Value: s.settings.EncodeHead()})
}

// describeRow names a row of a key, of a lease or of authentication.
func describeRow(key []byte) string {
	switch {
	case key[0] == row.PrefixKey:
		return fmt.Sprintf("key %q", key[1:])
	case key[0] == row.PrefixLease:
		return fmt.Sprintf("lease %016x", row.Number(key))
	case key[1] == row.AuthUser:
		return fmt.Sprintf("user %q", key[2:])
	case key[1] == row.AuthRole:
		return fmt.Sprintf("role %q", key[2:])
	}
	return "authentication settings"
}
