package datadir

import (
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
	"github.com/quartet-kv/quartet/stored/internal/engine/format1"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
)

// engineName matches the names that are safe as directory names. They contain neither the dot of a suffix
// nor the hyphen of temporaryPrefix.
var engineName = regexp.MustCompile(`^[a-z][a-z0-9]{0,31}$`)

// reservedNames are directories by which the layouts of a member and of etcd are recognized.
var reservedNames = []string{"consensus", "store", "member"}

// registered has the engines that the program has added.
var registered struct {
	sync.Mutex
	drivers map[string]engine.Driver
}

// RegisterEngine adds a durable engine.
func RegisterEngine(name string, driver engine.Driver) error {
	registered.Lock()
	defer registered.Unlock()
	_, isBuiltIn := new(Dir).builtIn(name)
	switch _, exists := registered.drivers[name]; {
	case !engineName.MatchString(name):
		return fmt.Errorf("register engine %q: a name has up to 32 lowercase letters and digits, and begins with a letter", name)
	case exists || isBuiltIn || slices.Contains(reservedNames, name):
		return fmt.Errorf("register engine %q: the name is in use", name)
	case driver.Open == nil:
		return fmt.Errorf("register engine %q: the driver has no Open function", name)
	case registered.drivers == nil:
		registered.drivers = map[string]engine.Driver{}
	}
	open := driver.Open
	driver.Open = func(c engine.Config) (engine.Engine, error) {
		// The row store syncs the parent directory when it saves its blocks.
		if err := os.MkdirAll(c.Dir, 0o700); err != nil {
			return nil, err
		}
		return open(c)
	}
	registered.drivers[name] = driver
	return nil
}

// DurableEngines returns the names of the built-in and the registered engines that keep their files, in alphabetical order.
func DurableEngines() []string {
	registered.Lock()
	defer registered.Unlock()
	names := slices.AppendSeq([]string{EngineBadger, EnginePebble}, maps.Keys(registered.drivers))
	slices.Sort(names)
	return names
}

// CheckDurableEngine returns an error unless name is empty or one of DurableEngines.
func CheckDurableEngine(name string) error {
	if names := DurableEngines(); name != "" && !slices.Contains(names, name) {
		return fmt.Errorf("--engine=%s: use %s", name, strings.Join(names, " or "))
	}
	return nil
}

func (d *Dir) builtIn(name string) (engine.Driver, bool) {
	switch name {
	case EngineBadger:
		return badger.Driver(), true
	case EnginePebble:
		return pebble.Driver(filesys.OrOS(d.FS)), true // without the guard, because a refused write makes Pebble end the process
	case EngineMemory:
		return engine.Driver{Open: func(engine.Config) (engine.Engine, error) { return memory.New(), nil }}, true
	}
	return engine.Driver{}, false
}

// driver returns the driver of the configured engine, if that accepts the configured options.
func (d *Dir) driver() (engine.Driver, error) {
	driver, ok := d.builtIn(d.Engine)
	if !ok {
		registered.Lock()
		driver, ok = registered.drivers[d.Engine]
		registered.Unlock()
	}
	switch {
	case !ok:
		return driver, fmt.Errorf("this program has no engine %q", d.Engine)
	case driver.CheckOptions != nil:
		if err := driver.CheckOptions(d.EngineOptions); err != nil {
			return driver, fmt.Errorf("engine %s: %w", d.Engine, err)
		}
	case len(d.EngineOptions) > 0:
		return driver, fmt.Errorf("engine %s has no options", d.Engine)
	}
	return driver, nil
}

// CheckEngineOptions returns an error unless the named engine exists and accepts the options. It opens nothing.
func CheckEngineOptions(name string, options map[string]string) error {
	_, err := (&Dir{Engine: name, EngineOptions: options}).driver()
	return err
}

// AvoidUnusableEngine changes Engine from Badger to Pebble if the mount refuses Badger's system calls. Badger stays
// if it has options, or if a test has replaced the file system. The caller holds the directory's lock.
func (d *Dir) AvoidUnusableEngine() {
	if d.Engine != EngineBadger || len(d.EngineOptions) > 0 || d.FS != nil {
		return
	}
	err := badger.CheckMappings(filepath.Join(d.DataDir, temporaryPrefix+"mapping"))
	if err == nil {
		return
	}
	if d.Log != nil {
		d.Log.Warn("the file system refuses the memory mappings that Badger needs; the store uses Pebble instead", "dir", d.DataDir, "err", err)
	}
	d.Engine = EnginePebble
}

// OpenEngine opens the configured engine in dir. The engine reports failures of its background work to fail.
func (d *Dir) OpenEngine(dir string, fail func(error)) (engine.Engine, error) {
	driver, err := d.driver()
	if err != nil {
		return nil, err
	}
	c := engine.Config{Dir: dir, Options: maps.Clone(d.EngineOptions), SmallProfile: d.SmallProfile, Log: d.Log, Fail: fail}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return driver.Open(c)
}

// openFormat1 opens the engine as the sole copy of its rows. The options apply only to an index.
func (d *Dir) openFormat1() (Reader, error) {
	profile := engine.Config{SmallProfile: d.SmallProfile}
	switch d.Engine {
	case EnginePebble:
		return format1.OpenPebble(d.path(""), pebble.ConfigOf(profile), d.Log)
	case EngineBadger:
		c, err := badger.ConfigOf(profile)
		if err != nil {
			return nil, err
		}
		return format1.OpenBadger(d.path(""), c, d.Log)
	}
	return nil, fmt.Errorf("%s has neither segments nor an index: %w", d.path(""), engine.ErrCorrupt)
}
