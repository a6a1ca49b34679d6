package datadir

import (
	"errors"

	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

const (
	stepSurvey = "searching the segments for corruption"
	stepExcise = "rewriting the corrupt segments"
)

// Damage describes how a store with corrupt segments can be repaired without another member.
type Damage struct {
	// Intact is true if no segment is corrupt any more. Verify then ends the fencing.
	Intact bool
	// Obsolete is true if the store needs none of the unreadable records. Excise then repairs it.
	Obsolete bool
	// Position is the store's last checkpoint. Resume is the checkpoint to which Rewind returns, or zero.
	Position, Resume engine.Position
}

// Survey reads all segments of the closed store. It changes no file except those of the index.
func (d *Dir) Survey(proceed ProceedFunc) (found Damage, err error) {
	err = d.withRepair(proceed, func(r *rowstore.Repair) error {
		found.Position, found.Resume = r.Positions()
		if found.Intact = r.Intact(); found.Intact {
			return nil
		}
		reason := r.ProveObsolete(retentionOf, func() error { return proceed(stepSurvey, 1, 1) })
		if found.Obsolete = reason == nil; !found.Obsolete {
			d.Log.Info("a rewrite of the segments cannot repair the store", "reason", reason)
		}
		return nil
	})
	return found, err
}

// Verify opens the store and reads all its rows. If they are intact, it ends the fencing.
func (d *Dir) Verify(proceed ProceedFunc) (*rowstore.Store, error) {
	// A stale manifest shows only beside the old index. The rebuild then reads every record.
	if err := d.CheckSegments(); err != nil {
		return nil, err
	}
	if err := d.DropIndex(); err != nil {
		return nil, err
	}
	rows, err := d.openReplayed(d.path(""), proceed)
	if err != nil {
		return nil, err
	}
	if _, err = Inspect(rows, "verifying the store", proceed); err == nil {
		err = d.Unfence()
	}
	if err != nil {
		return nil, errors.Join(err, rows.Close())
	}
	return rows, nil
}

// Excise removes corruption that affects only obsolete records, ends the fencing, and opens the store.
// It replaces each segment atomically, so it can be repeated after a kill or an error.
func (d *Dir) Excise(proceed ProceedFunc) (*rowstore.Store, error) {
	step := func() error { return proceed(stepExcise, 0, 0) }
	err := d.withRepair(proceed, func(r *rowstore.Repair) error {
		if err := r.ProveObsolete(retentionOf, step); err != nil {
			return err
		}
		// The fence ends first. After a kill, a fenced store without a corrupt segment could not be
		// repaired, whereas an unfenced store detects the remaining corruption again.
		note, err := d.Fenced()
		if err == nil {
			err = d.Unfence()
		}
		if err == nil {
			err = r.Excise(func() error { return errors.Join(d.CheckRoom(loadFreeBytes), step()) })
		}
		return d.refence(note, err)
	})
	if err != nil {
		return nil, err
	}
	return d.Open(proceed)
}

// Rewind replaces the store with its verified state at Damage.Resume, ends the fencing, and opens the
// store. The Raft log must have all later entries. The previous files stay in <engine>.kept-*.
func (d *Dir) Rewind(proceed ProceedFunc) (*rowstore.Store, error) {
	note, err := d.Fenced()
	if err == nil {
		err = d.withRepair(proceed, func(r *rowstore.Repair) error { return d.fillIntact(r, proceed) })
	}
	if err != nil {
		return nil, errors.Join(err, d.fs().RemoveAll(d.path(fillingSuffix)))
	}
	receipt := d.Receipt()
	if err = d.Unfence(); err == nil { // first, as in Excise
		err = d.activate(newKeptSuffix())
	}
	if err != nil {
		return nil, d.refence(note, err)
	}
	if err := d.SaveReceipt(receipt); err != nil {
		return nil, err
	}
	return d.Open(proceed)
}

// fillIntact writes the state before the corruption to <engine>.filling, and reads it back.
func (d *Dir) fillIntact(r *rowstore.Repair, proceed ProceedFunc) error {
	if _, intact := r.Positions(); intact.Stamp == 0 {
		return errors.New("the store has no checkpoint before the corruption")
	}
	if err := d.CheckRoom(loadFreeBytes + segment.DefaultBytes); err != nil {
		return err
	}
	dir := d.path(fillingSuffix)
	if err := d.createRows(dir); err != nil {
		return err
	}
	if err := r.CopyIntact(dir); err != nil {
		return err
	}
	rows, err := d.openReplayed(dir, proceed)
	if err != nil {
		return err
	}
	_, err = Inspect(rows, "verifying the store", proceed)
	return errors.Join(err, rows.Close())
}

// OpenSalvage reads the closed store, and writes only to the empty directory tempDir.
func (d *Dir) OpenSalvage(tempDir string, report progress.Func) (*rowstore.Salvage, error) {
	return rowstore.OpenSalvage(d.rowsConfig(d.path("")), tempDir, report)
}

// refence writes the note again if a repair has failed with err. The note may be nil.
func (d *Dir) refence(note *FenceNote, err error) error {
	if err == nil || note == nil {
		return err
	}
	return errors.Join(err, d.Fence(*note))
}

func (d *Dir) withRepair(proceed ProceedFunc, use func(*rowstore.Repair) error) error {
	r, err := rowstore.OpenRepair(d.rowsConfig(d.path("")), func(done, total int64) error { return proceed(stepSurvey, done, total) })
	if err != nil {
		return err
	}
	return errors.Join(use(r), r.Close())
}

func retentionOf(rows engine.Reader) (rowstore.Retention, error) {
	view, floor, err := LoadView(rows)
	return rowstore.Retention{Compact: view.Compact, Revision: view.Revision, Floor: floor}, err
}
