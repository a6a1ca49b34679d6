package datadir

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	dirlayout "github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// Stores returns the engines that have a store in the directory, including engines that this program lacks.
func (d *Dir) Stores() ([]string, error) { return d.enginesWith("", convertedSuffix) }

// enginesWith returns the engines that have an entry with one of the suffixes, in alphabetical order.
func (d *Dir) enginesWith(suffixes ...string) (engines []string, err error) {
	names, err := dirlayout.Entries(d.DataDir)
	for _, name := range names {
		engine, _, _ := strings.Cut(name, ".")
		if !slices.Contains(suffixes, name[len(engine):]) || !engineName.MatchString(engine) || slices.Contains(engines, engine) {
			continue
		}
		if slices.Contains(DurableEngines(), engine) || rowstore.HasSegments(filesys.OrOS(d.FS), filepath.Join(d.DataDir, name)) {
			engines = append(engines, engine)
		}
	}
	return engines, err
}

// Detect returns the engine that the directory has, or "" if it has none. It changes no file.
//
// Older releases could leave the stores of two engines. Detect then returns the one that such a release would
// open: that of d.Engine, or Badger's if d.Engine is empty.
func (d *Dir) Detect() (string, error) {
	engines, err := d.Stores()
	if err == nil && len(engines) == 0 { // a repair may have removed the store
		engines, err = d.enginesWith(fencedSuffix, asideSuffix, format1Suffix, repairsSuffix, fillingSuffix)
		if len(engines) > 1 {
			engines, err = d.enginesWith(fencedSuffix)
		}
	}
	preferred := cmp.Or(d.Engine, EngineBadger)
	switch {
	case err != nil || len(engines) == 0:
		return "", err
	case len(engines) == 1:
		return engines[0], d.checkNotRenamed(engines[0])
	case slices.Contains(engines, preferred):
		return preferred, nil
	}
	return "", d.SeveralStores(engines)
}

// checkNotRenamed returns an error if the store of an unknown engine may be a fenced store under a new name.
func (d *Dir) checkNotRenamed(engine string) error {
	if slices.Contains(DurableEngines(), engine) {
		return nil
	}
	fenced, err := d.enginesWith(fencedSuffix)
	if err != nil || len(fenced) == 0 {
		return err
	}
	return fmt.Errorf("%s may be the fenced store of the engine %s under another name: move it out of %s, or rename it to %[2]s",
		filepath.Join(d.DataDir, engine), fenced[0], d.DataDir)
}

// SeveralStores returns the error for a directory with the stores of several engines.
func (d *Dir) SeveralStores(engines []string) error {
	return fmt.Errorf("%s holds stores of the engines %s: compare their revisions with \"quartet store verify --engine\", "+
		"and move the older one to another place", d.DataDir, strings.Join(engines, " and "))
}

// CheckEngine returns an error if this program lacks the engine of the directory.
func (d *Dir) CheckEngine() error {
	if names := DurableEngines(); d.Engine != EngineMemory && !slices.Contains(names, d.Engine) {
		return fmt.Errorf("%s holds a store of the engine %s, which this program does not have: use a program that has it, "+
			"or swap the engine of an intact store by starting it with --engine=%s", d.DataDir, d.Engine, strings.Join(names, " or --engine="))
	}
	return nil
}
