package etcdfile

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/lib/progress"
)

// secretLabel separates the placeholder key from other hashes of the same data.
const secretLabel = "quartet tokens"

// mappedBytesMax is how much of a bucket is read between two calls of adviseScan.
const mappedBytesMax = 32 << 20

// File is a snapshot that is open for reading.
type File struct {
	db     *bbolt.DB
	sum    []byte
	bytes  int64  // without the checksum
	secret []byte // nil until it is needed
	report progress.Func
}

// Info is what a snapshot is about.
type Info struct {
	// Sum is the SHA-256 of the database.
	Sum []byte
	// Revision is the last one, Compact the compact revision, -1 if there is none.
	Revision, Compact int64
	// Versions of keys that are in it, deletes included.
	Versions int
	Leases   int
	Auth     bool
	Bytes    int64
}

// Open checks a file against the checksum behind it and opens it. A database that
// was copied out of etcd's data directory has none: unchecked takes such files.
// report hears how far this is, and Restore.
func Open(path string, unchecked bool, report progress.Func) (*File, error) {
	sum, size, err := checksum(path, unchecked, report)
	if err != nil {
		return nil, err
	}
	db, err := bbolt.Open(path, 0o400, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return nil, fmt.Errorf("%s is locked by another process: stop etcd first, or use `etcdctl snapshot save`", path)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotASnapshot, err)
	}
	if err := checkLength(db); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &File{db: db, sum: sum, bytes: size, report: report}, nil
}

// checkLength refuses a file that is shorter than its meta page declares. bbolt maps the file
// without this check, and reading a mapped page beyond the end of the file raises SIGBUS.
func checkLength(db *bbolt.DB) error {
	info, err := os.Stat(db.Path())
	if err != nil {
		return err
	}
	return db.View(func(tx *bbolt.Tx) error {
		if info.Size() < tx.Size() {
			return fmt.Errorf("%w: %s is truncated to %d of %d bytes", ErrNotASnapshot, db.Path(), info.Size(), tx.Size())
		}
		return nil
	})
}

// checksum verifies a file, and returns the SHA-256 and the size of its database.
func checksum(path string, unchecked bool, report progress.Func) (sum []byte, size int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, 0, err
	}
	size = info.Size()
	const sectorBytes = 512 // a database is whole sectors
	checked := size%sectorBytes == sha256.Size
	if checked {
		size -= sha256.Size
	} else if !unchecked {
		return nil, 0, fmt.Errorf("%w: %s does not end with a checksum", ErrNotASnapshot, path)
	}
	h := sha256.New()
	if _, err := io.CopyN(io.MultiWriter(h, report.Begin("checking the file", size)), f, size); err != nil {
		return nil, 0, err
	}
	sum = h.Sum(nil)
	if checked {
		want, err := io.ReadAll(f)
		if err != nil {
			return nil, 0, err
		}
		if !bytes.Equal(sum, want) {
			return nil, 0, fmt.Errorf("%w: %s does not match its checksum", ErrNotASnapshot, path)
		}
	}
	return sum, size, nil
}

// placeholderKey returns the signing key that releases up to 0.6.0 derive from a snapshot. Gateways replace it before the
// first login. It is part of the seed ID and of the chained hash, so a store without it would not match the stores and
// logs that these releases have restored from the same file.
func (f *File) placeholderKey() ([]byte, error) {
	if f.secret != nil {
		return f.secret, nil
	}
	file, err := os.Open(f.db.Path())
	if err != nil {
		return nil, err
	}
	defer file.Close()
	h := hmac.New(sha256.New, []byte(secretLabel))
	if _, err := io.CopyN(h, file, f.bytes); err != nil {
		return nil, err
	}
	f.secret = h.Sum(nil)
	return f.secret, nil
}

// Summary returns Info without the counts. It reads only a few pages.
func (f *File) Summary() (info Info, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer f.recoverCorruption(&err)
	info = Info{Sum: f.sum, Compact: -1}
	for _, name := range []string{metaFinishedCompact, metaScheduledCompact} {
		compact, err := f.compactRevision(name)
		if err != nil {
			return info, err
		}
		info.Compact = max(info.Compact, compact)
	}
	err = f.db.View(func(tx *bbolt.Tx) (err error) {
		info.Bytes = tx.Size()
		if b := tx.Bucket([]byte(bucketAuth)); b != nil {
			info.Auth = bytes.Equal(b.Get([]byte(authEnabled)), []byte{1})
		}
		b := tx.Bucket([]byte(bucketKey))
		if b == nil {
			return fmt.Errorf("%w: bucket %s is missing", ErrNotASnapshot, bucketKey)
		}
		if last, _ := b.Cursor().Last(); last != nil {
			info.Revision, _, err = parseRevision(last)
		}
		return err
	})
	// As in etcd, the revision is the greater of the last record's and the compact revision:
	// a compaction may have removed the last records.
	info.Revision = max(1, info.Revision, info.Compact)
	return info, err
}

// Info reads and checks the whole file. Call it before Versions and Leases, which panic or fault on a corrupt page.
// All other methods return ErrNotASnapshot for such a page.
func (f *File) Info() (info Info, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer f.recoverCorruption(&err)
	if info, err = f.Summary(); err == nil {
		err = f.Versions(func(Version) error { info.Versions++; return nil })
	}
	if err == nil {
		err = f.Leases(func(Lease) error { info.Leases++; return nil })
	}
	if err == nil {
		_, err = f.AuthState()
	}
	return info, err
}

// recoverCorruption must be deferred. It turns a panic of bbolt into an error.
func (f *File) recoverCorruption(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("%w: %s has a corrupt page: %v", ErrNotASnapshot, f.db.Path(), cause)
	}
}

// Version is what one revision made of one key.
type Version struct {
	Revision int64
	Deleted  bool
	// Placeholder marks a record that only holds the revision and changes no key.
	Placeholder bool
	// Item has the key only if it was deleted. Its bytes are gone after the call.
	Item keyspace.Item
}

// Versions calls each for every version, in order of revisions.
func (f *File) Versions(each func(Version) error) error {
	compacted, err := f.compactRevision(metaFinishedCompact)
	if err != nil {
		return err
	}
	previous := int64(1)
	return f.each(bucketKey, func(k, value []byte) error {
		revision, deleted, err := parseRevision(k)
		if err != nil {
			return err
		}
		if revision < previous {
			return fmt.Errorf("%w: revision %d follows revision %d", ErrNotASnapshot, revision, previous)
		}
		previous = revision
		if len(value) == 0 && !deleted { // written by `etcdutl snapshot restore --bump-revision`
			return each(Version{Revision: revision, Placeholder: true})
		}
		item, err := kv.Parse(value)
		if err != nil {
			return fmt.Errorf("%w: revision %d: %w", ErrNotASnapshot, revision, err)
		}
		// Write puts its own placeholder at the compact revision. Any other record with that key
		// is a client's.
		if deleted && revision <= compacted && string(item.Key) == placeholder {
			return each(Version{Revision: revision, Placeholder: true})
		}
		return each(Version{Revision: revision, Deleted: deleted, Item: item})
	})
}

// compactRevision returns the scheduled or the finished compact revision, or -1 if it is not set.
func (f *File) compactRevision(name string) (revision int64, err error) {
	revision = -1
	err = f.db.View(func(tx *bbolt.Tx) (err error) {
		b := tx.Bucket([]byte(bucketMeta))
		if b == nil {
			return fmt.Errorf("%w: bucket %s is missing", ErrNotASnapshot, bucketMeta)
		}
		if v := b.Get([]byte(name)); len(v) > 0 {
			revision, _, err = parseRevision(v)
		}
		return err
	})
	return revision, err
}

// AuthState returns the users and roles, or nil if the snapshot has no auth state. Its signing key is a placeholder.
func (f *File) AuthState() (_ *auth.State, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer f.recoverCorruption(&err)
	s := auth.New()
	found := false
	err = f.db.View(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte(bucketAuth))
		if b == nil {
			return nil
		}
		s.Enabled = bytes.Equal(b.Get([]byte(authEnabled)), []byte{1})
		if r := b.Get([]byte(authRevision)); len(r) == 8 {
			s.Revision, found = binary.BigEndian.Uint64(r), true
		}
		return nil
	})
	if err != nil || !found && !s.Enabled {
		return nil, err
	}
	err = f.eachNamed(bucketUsers, func(v []byte) error {
		u := &auth.User{User: &authpb.User{}}
		err := proto.Unmarshal(v, u.User)
		s.Users[string(u.Name)] = u
		return err
	})
	if err == nil {
		err = f.eachNamed(bucketRoles, func(v []byte) error {
			role, err := auth.DecodeRole(v)
			s.Roles[string(role.GetName())] = role
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("%w: auth: %w", ErrNotASnapshot, err)
	}
	s.Version = 1
	if s.Enabled {
		s.Secret, err = f.placeholderKey()
	}
	return s, err
}

// Leases calls each for every lease.
func (f *File) Leases(each func(Lease) error) error {
	return f.each(bucketLease, func(_, value []byte) error {
		l, err := parseLease(value)
		if err != nil {
			return err
		}
		return each(l)
	})
}

func (f *File) each(bucket string, each func(k, v []byte) error) error {
	return f.db.View(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte(bucket))
		if b == nil {
			return fmt.Errorf("%w: bucket %s is missing", ErrNotASnapshot, bucket)
		}
		mapped := mappedBytesMax
		return b.ForEach(func(k, v []byte) error {
			if mapped += elementBytes + len(k) + len(v); mapped > mappedBytesMax {
				adviseScan(tx)
				mapped = 0
			}
			return each(k, v)
		})
	})
}

// eachNamed calls each for every encoded user or role, including those with long names.
func (f *File) eachNamed(bucket string, each func(v []byte) error) error {
	value := func(_, v []byte) error { return each(v) }
	if err := f.each(bucket, value); err != nil {
		return err
	}
	return f.db.View(func(tx *bbolt.Tx) error {
		if b := tx.Bucket([]byte(bucket + longNamesSuffix)); b != nil {
			return b.ForEach(value)
		}
		return nil
	})
}

// Close closes the file.
func (f *File) Close() error { return f.db.Close() }
