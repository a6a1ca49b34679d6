package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
)

// FenceNote records why a store is fenced. It survives restarts.
type FenceNote struct {
	Reason string
	// Diverged is true if the store's files are intact, but its hash differs from the majority.
	Diverged bool `json:",omitempty"`
	// Raised is the index at which the alarm was raised; 0 if it was not yet.
	Raised uint64
}

// Fence writes the note durably, and replaces an earlier one.
func (d *Dir) Fence(n FenceNote) error {
	if d.Engine == EngineMemory {
		return nil
	}
	raw, err := json.Marshal(n)
	if err != nil {
		return err
	}
	path := d.path(fencedSuffix)
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(raw)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(path+".new", path); err != nil {
		return err
	}
	return syncDir(d.DataDir)
}

// Fenced returns the note that Fence wrote, or nil if the store is not fenced.
func (d *Dir) Fenced() (*FenceNote, error) {
	if d.Engine == EngineMemory {
		return nil, nil
	}
	raw, err := os.ReadFile(d.path(fencedSuffix))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	n := &FenceNote{}
	if err := json.Unmarshal(raw, n); err != nil {
		return nil, fmt.Errorf("%s: %w", d.path(fencedSuffix), err)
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
	if err := os.Remove(d.path(fencedSuffix)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return syncDir(d.DataDir)
}
