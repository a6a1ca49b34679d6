package simulation

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/filesys/filesystest"
)

func healthyDisk(t *testing.T) *disk {
	return &disk{FS: filesys.OS(), volume: newVolume(t.TempDir()), open: map[*file]struct{}{}, admit: func(access, string) error { return nil }}
}

func TestDiskConforms(t *testing.T) {
	d := healthyDisk(t)
	filesystest.Run(t, d, d.volume.data())
}

func TestPowerCutLeavesEveryPossibleStateAndNoOther(t *testing.T) {
	const cuts = 300 // each state has a chance of at least one in eight
	sectors := func(letters string) (content []byte) {
		for _, letter := range letters {
			content = append(content, strings.Repeat(string(letter), sectorBytes)...)
		}
		return content
	}
	for name, c := range map[string]struct {
		change func(d *disk, path string) error
		want   []string // the first letters of the file's sectors
	}{
		"overwritten": {func(d *disk, path string) error { return filesys.WriteFile(d, path, 0, sectors("XY")) }, []string{"XY", "Xb", "aY", "ab"}},
		"synced":      {func(d *disk, path string) error { return filesys.WriteFile(d, path, os.O_SYNC, sectors("XY")) }, []string{"XY"}},
		"replaced":    {func(d *disk, path string) error { return filesys.ReplaceFile(d, path, sectors("X")) }, []string{"X"}},
		"removed":     {func(d *disk, path string) error { return d.Remove(path) }, []string{"", "ab"}},
		"synced after a failed sync": {func(d *disk, path string) error {
			f, healthy := must(d.OpenFile(path, 0)), d.admit
			must(f.Write(sectors("XY")))
			d.admit = func(access, string) error { return os.ErrInvalid }
			if f.Sync() == nil {
				return errors.New("the sync has succeeded")
			}
			d.admit = healthy
			must(f.WriteAt(sectors("X"), 0))
			return errors.Join(f.Sync(), f.Close())
		}, []string{"XY", "Xb"}},
		"renamed over": {func(d *disk, path string) error {
			return errors.Join(filesys.WriteFile(d, path+"2", os.O_SYNC, sectors("X")), d.Rename(path+"2", path))
		}, []string{"X", "ab"}},
	} {
		d, seen := healthyDisk(t), map[string]bool{}
		path := filepath.Join(d.volume.data(), "file")
		if err := errors.Join(filesys.ReplaceFile(d, path, sectors("ab")), c.change(d, path)); err != nil {
			t.Fatal(err)
		}
		for range cuts {
			v := d.volume.clone()
			v.cutPower()
			content, _ := os.ReadFile(filepath.Join(v.data(), "file")) // a missing file has no sectors
			letters := ""
			for sector := range slices.Chunk(content, sectorBytes) {
				letters += string(sector[0])
			}
			seen[letters] = true
			v.discard()
		}
		if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, c.want) {
			t.Errorf("%s: the cuts left %q, want %q", name, got, c.want)
		}
	}
}

func TestPowerCutUndoesARemovalBeforeAnUnrecordedCreation(t *testing.T) {
	const cuts = 50 // each cut undoes the removal with a chance of more than one in two
	d := healthyDisk(t)
	dir := filepath.Join(d.volume.data(), "index")
	check(os.Mkdir(dir, 0o700))
	check(d.Remove(dir))
	check(os.MkdirAll(filepath.Join(dir, "unrecorded"), 0o700))
	for range cuts {
		v := d.volume.clone()
		v.cutPower()
		entries := must(os.ReadDir(filepath.Join(v.data(), "index")))
		if len(entries) == 0 {
			return
		}
	}
	t.Error("no power cut brought the removed directory back")
}
