package install

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// WritePlaceholder atomically creates member/snap/db with the content datadir.Placeholder. It does nothing if the
// directory "member" is a link or a mount point, or holds a file other than the ID of a deleted placeholder.
func WritePlaceholder(fs filesys.FS, dataDir string) error {
	member, temp := filepath.Join(dataDir, "member"), filepath.Join(dataDir, datadir.PlaceholderTemp)
	if missing(filepath.Join(member, "snap", "db")) {
		_ = fs.RemoveAll(filepath.Join(member, datadir.PlaceholderID)) // if this fails, "member" stays as it is
	}
	if removeEmpty(fs, filepath.Join(member, "snap"), member); !missing(member) {
		return nil
	}
	if err := fs.MkdirAll(filepath.Join(temp, "snap"), filesys.DirMode); err != nil {
		return err
	}
	if err := errors.Join(filesys.ReplaceFile(fs, filepath.Join(temp, "snap", "db"), []byte(datadir.Placeholder)), durable.SyncDirIn(fs, temp)); err != nil {
		return err
	}
	return durable.RenameIn(fs, temp, member)
}

// RemovePlaceholder atomically removes the directory "member" if it holds only the placeholder.
func RemovePlaceholder(fs filesys.FS, dataDir string) error {
	if !datadir.HasPlaceholder(dataDir) {
		return nil
	}
	temp := filepath.Join(dataDir, datadir.PlaceholderTemp)
	return errors.Join(fs.RemoveAll(temp), durable.RenameIn(fs, filepath.Join(dataDir, "member"), temp), fs.RemoveAll(temp))
}

// placeholderLinks are hard links to member/snap/db in the data directory. A copy of the whole directory keeps all three
// paths as one file, or separates all three. Only a replaced placeholder differs from two links that are still one file.
var placeholderLinks = [2]string{"placeholder.link1", "placeholder.link2"}

// RenewPlaceholderID makes the copies of "member" differ from the original, unless a copy is in place. Earlier copies have
// an outdated ID, and later ones lack the placeholderLinks. "member" is written first and keeps the previous ID too, so it
// matches the data directory after a crash.
func RenewPlaceholderID(fs filesys.FS, dataDir string) error {
	db := filepath.Join(dataDir, "member", "snap", "db")
	if !datadir.IsPlaceholder(db) || isPutBack(dataDir) {
		return nil
	}
	for _, name := range placeholderLinks {
		link := filepath.Join(dataDir, name)
		err := fs.RemoveAll(link)
		if err != nil {
			return err
		}
		_ = os.Link(db, link) // a file system without hard links has only the ID
	}
	id := []byte(rand.Text())
	path := filepath.Join(dataDir, datadir.PlaceholderID)
	previous, _ := os.ReadFile(path) // a start removes the file
	err := filesys.ReplaceFile(fs, filepath.Join(dataDir, "member", datadir.PlaceholderID), append(previous, id...))
	if err != nil {
		return err
	}
	return filesys.ReplaceFile(fs, path, id)
}

// isPutBack reports whether etcd's files or a copy have replaced the placeholder that the member has written.
func isPutBack(dataDir string) bool {
	db := filepath.Join(dataDir, "member", "snap", "db")
	latest, err := os.ReadFile(filepath.Join(dataDir, datadir.PlaceholderID))
	ids, _ := os.ReadFile(filepath.Join(dataDir, "member", datadir.PlaceholderID)) // older copies lack the file
	link := filepath.Join(dataDir, placeholderLinks[0])
	replaced := sameFile(link, filepath.Join(dataDir, placeholderLinks[1])) && !sameFile(link, db)
	current := datadir.IsPlaceholder(db) && bytes.Contains(ids, latest) && !replaced
	return err == nil && !missing(db) && !current
}

// MissingMarker preserves the evidence of a placeholder without data while the member waits to join. The placeholder
// cannot, because start scripts must see an empty directory, and because a new member that waits has a placeholder too.
const MissingMarker = "placeholder.found"

// MissingDataError is the reason why a member with State.Missing forms no cluster.
func MissingDataError(dataDir string) error {
	return fmt.Errorf("%s lacks the member's data, and the placeholder member/snap/db has shown that there was some. "+
		"A copy of member is not a backup: the data is in the directories consensus and store of the original data directory. "+
		"Put that whole directory back, restore a snapshot into an empty one, or join a running cluster. To start empty, use an empty data directory", dataDir)
}

// RecordPlaceholder accepts the present directory "member". It creates the MissingMarker if the data is missing, and
// otherwise removes it.
func (p Plan) RecordPlaceholder() error {
	c := p.Config
	err := c.FS.RemoveAll(c.path(datadir.PlaceholderID))
	if err != nil {
		return err
	}
	if !p.State.Missing {
		return c.FS.RemoveAll(c.path(MissingMarker))
	}
	return filesys.ReplaceFile(c.FS, c.path(MissingMarker), nil)
}
