package filesys

import (
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Guard returns a view of fs that creates, renames and removes no file while check fails. Files are addressed by path, and
// a volume that is mounted late puts other data at that path.
func Guard(fs FS, check func() error) FS { return &guarded{fs, check} }

type guarded struct {
	FS
	check func() error
}

func (g *guarded) OpenFile(name string, flag int) (File, error) {
	if flag&os.O_CREATE != 0 {
		if err := g.check(); err != nil {
			return nil, err
		}
	}
	return g.FS.OpenFile(name, flag)
}

func (g *guarded) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := g.check(); err != nil {
		return nil, err
	}
	return g.FS.Create(name, category)
}

func (g *guarded) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	if err := g.check(); err != nil {
		return nil, err
	}
	return g.FS.OpenReadWrite(name, category, opts...)
}

func (g *guarded) Rename(from, to string) error {
	if err := g.check(); err != nil {
		return err
	}
	return g.FS.Rename(from, to)
}

func (g *guarded) Remove(name string) error {
	if err := g.check(); err != nil {
		return err
	}
	return g.FS.Remove(name)
}

func (g *guarded) RemoveAll(name string) error {
	if err := g.check(); err != nil {
		return err
	}
	return g.FS.RemoveAll(name)
}
