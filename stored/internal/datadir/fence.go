package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// FenceNote records why a store is fenced. It survives restarts.
type FenceNote struct {
	Reason string
	// Diverged is true if the store's files are intact, but the majority or the Raft log contradicts them.
	Diverged bool `json:",omitempty"`
	// Abandoned is true if it is the Raft log that contradicts them. Releases up to 0.4.0 do not know the field, so Sum omits it.
	Abandoned bool `json:",omitempty"`
	// Raised is the index at which the alarm was raised; 0 if it was not yet.
	Raised uint64
	// Member and Epoch are those for which Raised holds. Releases 0.1.0 and 0.2.0 leave them and Sum 0.
	Member, Epoch uint64 `json:",omitempty"`
	// Sum is the checksum of the fields that decide about the repair. Fence sets it.
	Sum uint32 `json:",omitempty"`
}

func (n *FenceNote) sum() uint32 {
	return crc32.ChecksumIEEE(fmt.Append(nil, n.Diverged, n.Raised, n.Member, n.Epoch))
}

// Fence writes the note durably, and replaces an earlier one.
func (d *Dir) Fence(n FenceNote) error {
	if d.Engine == EngineMemory {
		return nil
	}
	n.Sum = n.sum()
	raw, err := json.Marshal(n)
	if err != nil {
		return err
	}
	return filesys.ReplaceFile(d.disk(), d.path(fencedSuffix), raw)
}

// Fenced returns the note that Fence wrote, or nil if the store is not fenced. If the note is corrupt or
// unreadable, the store counts as diverged, so that its repair keeps the files.
func (d *Dir) Fenced() (*FenceNote, error) {
	if d.Engine == EngineMemory {
		return nil, nil
	}
	raw, err := filesys.ReadFile(d.disk(), d.path(fencedSuffix))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if errors.Is(err, os.ErrPermission) {
		return nil, err
	}
	n := &FenceNote{}
	if err != nil || json.Unmarshal(raw, n) != nil || n.Reason == "" || n.Sum != 0 && n.Sum != n.sum() {
		return &FenceNote{Reason: d.path(fencedSuffix) + " is corrupt or unreadable", Diverged: true}, nil
	}
	return n, nil
}

// RefuseFenced returns an error if the store is fenced. Tools that copy the store's data call it.
func (d *Dir) RefuseFenced() error {
	note, err := d.Fenced()
	if note != nil {
		return fmt.Errorf("the store in %s is fenced because its data is corrupt; use another member's store: %s", d.DataDir, note.Reason)
	}
	return err
}

// Unfence removes the note. The store must have been replaced.
func (d *Dir) Unfence() error {
	if d.Engine == EngineMemory {
		return nil
	}
	if err := d.disk().Remove(d.path(fencedSuffix)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return durable.SyncDirIn(d.disk(), d.DataDir)
}
