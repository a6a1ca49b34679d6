package etcdfile

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/services/progress"
)

// File is a snapshot that is open for reading.
type File struct {
	db  *bbolt.DB
	sum []byte
	// secret is as hard to find as the whole file is to have.
	secret []byte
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
	sum, secret, err := checksum(path, unchecked, report)
	if err != nil {
		return nil, err
	}
	db, err := bbolt.Open(path, 0o400, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotASnapshot, err)
	}
	return &File{db: db, sum: sum, secret: secret, report: report}, nil
}

// checksum is the SHA-256 of the database in a file, and a second one that the
// first does not give away.
func checksum(path string, unchecked bool, report progress.Func) (sum, secret []byte, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, nil, err
	}
	size := info.Size()
	const sectorBytes = 512 // a database is whole sectors
	checked := size%sectorBytes == sha256.Size
	if checked {
		size -= sha256.Size
	} else if !unchecked {
		return nil, nil, fmt.Errorf("%w: %s has no checksum behind it", ErrNotASnapshot, path)
	}
	h, other := sha256.New(), hmac.New(sha256.New, []byte("quartet tokens"))
	if _, err := io.CopyN(io.MultiWriter(h, other, report.Begin("checking the file", size)), f, size); err != nil {
		return nil, nil, err
	}
	sum = h.Sum(nil)
	if checked {
		want, err := io.ReadAll(f)
		if err != nil {
			return nil, nil, err
		}
		if !bytes.Equal(sum, want) {
			return nil, nil, fmt.Errorf("%w: %s does not match its checksum", ErrNotASnapshot, path)
		}
	}
	return sum, other.Sum(nil), nil
}

// Info reads the whole file.
func (f *File) Info() (Info, error) {
	info := Info{Sum: f.sum, Compact: -1}
	err := f.db.View(func(tx *bbolt.Tx) error {
		info.Bytes = tx.Size()
		if b := tx.Bucket([]byte(bucketAuth)); b != nil {
			info.Auth = bytes.Equal(b.Get([]byte(authEnabled)), []byte{1})
		}
		b := tx.Bucket([]byte(bucketMeta))
		if b == nil {
			return fmt.Errorf("%w: no bucket %s", ErrNotASnapshot, bucketMeta)
		}
		for _, name := range []string{metaFinishedCompact, metaScheduledCompact} {
			if v := b.Get([]byte(name)); len(v) > 0 {
				compact, _, err := parseRevision(v)
				if err != nil {
					return err
				}
				info.Compact = max(info.Compact, compact)
			}
		}
		return nil
	})
	if err != nil {
		return info, err
	}
	info.Revision = max(1, info.Compact)
	err = f.Versions(func(v Version) error {
		info.Versions++
		info.Revision = v.Revision
		return nil
	})
	if err == nil {
		err = f.Leases(func(Lease) error { info.Leases++; return nil })
	}
	return info, err
}

// Version is what one revision made of one key.
type Version struct {
	Revision int64
	Deleted  bool
	// Item has the key only if it was deleted. Its bytes are gone after the call.
	Item keyspace.Item
	// Encoded is the item as it stands in the file.
	Encoded []byte
}

// Versions calls each for every version, in order of revisions.
func (f *File) Versions(each func(Version) error) error {
	return f.each(bucketKey, func(k, value []byte) error {
		revision, deleted, err := parseRevision(k)
		if err != nil {
			return err
		}
		item, err := kv.Parse(value)
		if err != nil {
			return fmt.Errorf("%w: revision %d: %w", ErrNotASnapshot, revision, err)
		}
		return each(Version{Revision: revision, Deleted: deleted, Item: item, Encoded: value})
	})
}

// AuthState is who may do what, nil if nobody ever said. Tokens are signed with a
// secret that every restore of the same file finds.
func (f *File) AuthState() (*auth.State, error) {
	s := auth.New()
	found := false
	err := f.db.View(func(tx *bbolt.Tx) error {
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
	err = f.each(bucketUsers, func(k, v []byte) error {
		u := &auth.User{User: &authpb.User{}}
		s.Users[string(k)] = u
		return proto.Unmarshal(v, u.User)
	})
	if err == nil {
		err = f.each(bucketRoles, func(k, v []byte) (err error) {
			s.Roles[string(k)], err = auth.DecodeRole(v)
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("%w: auth: %w", ErrNotASnapshot, err)
	}
	s.Version = 1
	if s.Enabled {
		s.Secret = f.secret
	}
	return s, nil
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
			return fmt.Errorf("%w: no bucket %s", ErrNotASnapshot, bucket)
		}
		return b.ForEach(each)
	})
}

// Close closes the file.
func (f *File) Close() error { return f.db.Close() }
