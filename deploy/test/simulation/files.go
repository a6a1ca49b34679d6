package simulation

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// check panics if the simulation's own work has failed.
func check(err error) {
	if err != nil {
		panic("simulation: " + err.Error())
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// walk calls each for the files and directories below root. It skips those that a running process removes.
func walk(root string, each func(relative string, entry fs.DirEntry) error) {
	check(filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err == nil {
			err = each(strings.TrimPrefix(path, root), entry)
		}
		return ignoreMissing(err)
	}))
}

func isLink(path string) bool {
	_, err := os.Readlink(path)
	return err == nil
}

// sizeOf returns the space that the files below root take. The preallocation of a file counts up to the size of a log's
// segment, because an offline tool does not see the simulated disk, and preallocates for the real one.
func sizeOf(root string) (bytes int64) {
	const preallocatedMax = mib
	walk(root, func(relative string, entry fs.DirEntry) error {
		var stat unix.Stat_t
		err := unix.Lstat(root+relative, &stat)
		if err == nil && entry.Type().IsRegular() {
			bytes += min(stat.Size, max(stat.Blocks*sectorBytes, preallocatedMax))
		}
		return err
	})
	return bytes
}

// copyTree copies a directory. The copies of sparse files are sparse, because Badger's files have gigabytes of holes.
// A link to a file of the tree becomes relative, so that it leads to the copy of that file.
func copyTree(from, to string) {
	walk(from, func(relative string, entry fs.DirEntry) error {
		if entry.IsDir() {
			return os.MkdirAll(to+relative, 0o700)
		}
		link, err := os.Readlink(from + relative)
		if err == nil {
			if strings.HasPrefix(link, from+"/") {
				link = must(filepath.Rel(filepath.Dir(from+relative), link))
			}
			return os.Symlink(link, to+relative)
		}
		source, err := os.Open(from + relative)
		if err != nil {
			return err
		}
		defer source.Close()
		target := must(os.Create(to + relative))
		for _, e := range extents(source) {
			must(io.Copy(io.NewOffsetWriter(target, e.offset), io.NewSectionReader(source, e.offset, e.bytes)))
		}
		return errors.Join(target.Truncate(must(source.Stat()).Size()), target.Close())
	})
}

// indexFiles returns the sizes of the engines' files below root, by path.
func indexFiles(root string) map[string]int64 {
	sizes := map[string]int64{}
	walk(root, func(relative string, entry fs.DirEntry) error {
		if entry.IsDir() || !isIndex(relative) {
			return nil
		}
		info, err := entry.Info()
		if err == nil {
			sizes[relative] = info.Size()
		}
		return err
	})
	return sizes
}

// extent is a part of a file that is no hole.
type extent struct{ offset, bytes int64 }

func extents(f *os.File) (all []extent) {
	for end := int64(0); ; {
		start, err := f.Seek(end, unix.SEEK_DATA)
		if err == nil {
			end, err = f.Seek(start, unix.SEEK_HOLE)
		}
		if errors.Is(err, unix.ENXIO) {
			return all
		}
		check(err)
		all = append(all, extent{start, end - start})
	}
}
