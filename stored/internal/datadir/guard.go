package datadir

import "github.com/cockroachdb/pebble/v2/vfs"

// guarded is the operating system's file system. It creates, renames and removes nothing once check fails. Files are
// addressed by path, and a volume that is mounted late puts another store at that path.
type guarded struct {
	vfs.FS
	check func() error
}

func (g guarded) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := g.check(); err != nil {
		return nil, err
	}
	return g.FS.Create(name, category)
}

func (g guarded) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	if err := g.check(); err != nil {
		return nil, err
	}
	return g.FS.OpenReadWrite(name, category, opts...)
}

func (g guarded) Rename(from, to string) error {
	if err := g.check(); err != nil {
		return err
	}
	return g.FS.Rename(from, to)
}

func (g guarded) Remove(name string) error {
	if err := g.check(); err != nil {
		return err
	}
	return g.FS.Remove(name)
}

func (g guarded) RemoveAll(name string) error {
	if err := g.check(); err != nil {
		return err
	}
	return g.FS.RemoveAll(name)
}
