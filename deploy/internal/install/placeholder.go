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
// directory "member" holds a file, or is a link or a mount point.
func WritePlaceholder(fs filesys.FS, dataDir string) error {
	member, temp := filepath.Join(dataDir, "member"), filepath.Join(dataDir, datadir.PlaceholderTemp)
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

// RenewPlaceholderID makes every copy of "member" differ from the original, unless a copy is in place. Earlier copies have
// an outdated ID, and later ones lack the hard links. "member" is written first and keeps the previous ID too, so it
// matches the data directory after a crash.
func RenewPlaceholderID(fs filesys.FS, dataDir string) error {
	if !datadir.IsPlaceholder(filepath.Join(dataDir, "member", "snap", "db")) || isPutBack(dataDir) {
		return nil
	}
	id := []byte(rand.Text())
	path := filepath.Join(dataDir, datadir.PlaceholderID)
	previous, _ := os.ReadFile(path) // a start removes the file
	err := filesys.ReplaceFile(fs, filepath.Join(dataDir, "member", datadir.PlaceholderID), append(previous, id...))
	if err != nil {
		return err
	}
	err = linkPlaceholder(fs, dataDir)
	if err != nil {
		return err
	}
	return filesys.ReplaceFile(fs, path, id)
}

// placeholderLinks returns three paths of one empty file: one in "member", and two beside it. A copy of the whole data
// directory keeps all three as one file, or separates all three. Only a replacement of "member" separates just the first.
func placeholderLinks(dataDir string) (inner, first, second string) {
	name := datadir.PlaceholderID + ".link"
	return filepath.Join(dataDir, "member", name), filepath.Join(dataDir, name+"1"), filepath.Join(dataDir, name+"2")
}

// linkPlaceholder links the placeholderLinks again. It never replaces the inner file, so a crash cannot separate it.
func linkPlaceholder(fs filesys.FS, dataDir string) error {
	inner, first, second := placeholderLinks(dataDir)
	err := errors.Join(fs.RemoveAll(first), fs.RemoveAll(second))
	if err == nil && missing(inner) {
		err = filesys.ReplaceFile(fs, inner, nil)
	}
	if err == nil {
		_ = errors.Join(os.Link(inner, first), os.Link(inner, second)) // a file system without hard links has only the ID
	}
	return err
}

// isPutBack reports whether etcd's files or a copy of "member" have replaced the placeholder that the member has written.
func isPutBack(dataDir string) bool {
	db := filepath.Join(dataDir, "member", "snap", "db")
	latest, err := os.ReadFile(filepath.Join(dataDir, datadir.PlaceholderID))
	ids, _ := os.ReadFile(filepath.Join(dataDir, "member", datadir.PlaceholderID)) // older copies lack the file
	inner, first, second := placeholderLinks(dataDir)
	separated := sameFile(first, second) && !sameFile(first, inner)
	current := datadir.IsPlaceholder(db) && bytes.Contains(ids, latest) && !separated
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
