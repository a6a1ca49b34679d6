package objects

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/quartet-kv/quartet/services/lib/errs"
)

const (
	fileMode      = 0o600
	directoryMode = 0o700

	// raceAttemptsMax limits how often Put repeats a step that a concurrent cleanup undid.
	raceAttemptsMax = 100
)

// directory stores each object as a file. All access uses os.Root, so a symbolic link cannot lead out of the root.
type directory struct {
	path    string
	cleanup sync.Once
}

func openDirectory(location string) (Store, error) {
	absolute, err := filepath.Abs(location)
	if err != nil {
		return nil, err
	}
	return &directory{path: absolute}, nil
}

// open opens the root for one call, so that a volume that was mounted again is picked up.
func (d *directory) open(ctx context.Context) (*os.Root, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrNoDirectory
	}
	return root, err
}

func (d *directory) Put(ctx context.Context, name string, r io.ReadSeeker, size int64) (err error) {
	defer d.describe(&err, "write", name)
	if err := errors.Join(checkName(name), rewind(r, size), ctx.Err()); err != nil {
		return err
	}
	if err := createDirectories(d.path); err != nil {
		return err
	}
	root, err := d.open(ctx)
	if err != nil {
		return err
	}
	defer root.Close()
	d.cleanup.Do(func() { removeAbandonedTemps(root) })

	f, temp, err := createTemp(root)
	if err != nil {
		return err
	}
	defer f.Close() // Closing releases the lock, so it must follow the rename. Sync reports write errors.
	if _, err = io.CopyN(f, contextReader{ctx, io.NopCloser(r)}, size); errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = publish(root, temp, name)
	}
	if err != nil {
		_ = root.Remove(temp)
	}
	return err
}

// publish gives a temporary file its final name, and makes that name durable.
func publish(root *os.Root, temp, name string) (err error) {
	for range raceAttemptsMax {
		if err = root.MkdirAll(path.Dir(name), directoryMode); err == nil {
			err = root.Rename(temp, name)
		}
		// A concurrent Delete can remove the parent while the parent is empty. MkdirAll reports either error then.
		if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrExist) {
			break
		}
	}
	if err != nil {
		return err
	}
	// Existing ancestors are synced too: the Put that created them may have been killed before it synced them.
	for name != "." {
		name = path.Dir(name)
		if err := syncAndClose(root.Open(name)); err != nil {
			return err
		}
	}
	return nil
}

func (d *directory) Get(ctx context.Context, name string) (_ io.ReadCloser, err error) {
	defer d.describe(&err, "read", name)
	root, err := d.find(ctx, name)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	f, err := root.Open(name)
	if err != nil {
		return nil, err
	}
	return contextReader{ctx, f}, nil
}

func (d *directory) Delete(ctx context.Context, name string) (err error) {
	defer d.describe(&err, "delete", name)
	root, err := d.find(ctx, name)
	if err == nil {
		defer root.Close()
		err = root.Remove(name)
	}
	if err != nil {
		return errs.Ignore(fs.ErrNotExist, err)
	}
	// The trailing slash restricts Remove to directories, and Remove fails on a directory that is not empty.
	parent := path.Dir(name)
	for parent != "." && root.Remove(parent+"/") == nil {
		parent = path.Dir(parent)
	}
	return errs.Ignore(fs.ErrNotExist, syncAndClose(root.Open(parent)))
}

// find opens the root if name is a regular file in it. The caller closes the root.
func (d *directory) find(ctx context.Context, name string) (*os.Root, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	root, err := d.open(ctx)
	if err != nil {
		return nil, err
	}
	info, err := root.Stat(name)
	if errors.Is(err, syscall.ENOTDIR) || (err == nil && !info.Mode().IsRegular()) {
		err = fs.ErrNotExist
	}
	if err != nil {
		root.Close()
		return nil, err
	}
	return root, nil
}

func (d *directory) List(ctx context.Context, prefix, startAfter string) iter.Seq2[Object, error] {
	return listing(ctx, d.path, func(visit func(Object) error) error {
		root, err := d.open(ctx)
		if err != nil {
			return err
		}
		defer root.Close()
		return walk(root, "", prefix, startAfter, visit)
	})
}

// walk visits the objects below parent, which is empty or ends with a slash.
func walk(root *os.Root, parent, prefix, startAfter string, visit func(Object) error) error {
	names, err := children(root, parent)
	if err != nil {
		return errs.Ignore(fs.ErrNotExist, err) // The directory was deleted during the listing.
	}
	for _, name := range names {
		var err error
		switch isDirectory := strings.HasSuffix(name, "/"); {
		case !strings.HasPrefix(name, prefix) && (!isDirectory || !strings.HasPrefix(prefix, name)):
		case name <= startAfter && (!isDirectory || !strings.HasPrefix(startAfter, name)):
		case isDirectory:
			err = walk(root, name, prefix, startAfter, visit)
		default:
			err = visitFile(root, name, visit)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func visitFile(root *os.Root, name string, visit func(Object) error) error {
	info, err := root.Stat(name)
	if err != nil || !info.Mode().IsRegular() {
		return errs.Ignore(fs.ErrNotExist, err)
	}
	return visit(Object{Name: name, Size: info.Size()})
}

// children returns the sorted full names of the entries of parent. The name of a directory ends with a slash, so that
// the directory sorts where its objects do: "a-b" precedes "a/b".
func children(root *os.Root, parent string) ([]string, error) {
	f, err := root.Open(path.Clean(parent))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	entries, err := f.ReadDir(-1)
	if err != nil {
		return nil, err
	}
	names := make([]string, 0, len(entries))
	for _, entry := range entries {
		switch {
		case reserved(entry.Name()):
		case entry.IsDir():
			names = append(names, parent+entry.Name()+"/")
		default:
			names = append(names, parent+entry.Name())
		}
	}
	slices.Sort(names)
	return names, nil
}

func (d *directory) describe(err *error, operation, name string) {
	if *err != nil {
		*err = fmt.Errorf("%s %s in %s: %w", operation, name, d.path, *err)
	}
}

// createDirectories creates a directory and its missing ancestors durably.
func createDirectories(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(dir)
	if err := createDirectories(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, directoryMode); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncAndClose(os.Open(parent))
}

func syncAndClose(f *os.File, err error) error {
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
