package pebble

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/budget"
	public "github.com/quartet-kv/quartet/stored/engine"
)

// optionMinimums has the supported options, by their names in Pebble's OPTIONS file. The others can change
// the format of the files or their durability.
var optionMinimums = map[string]int64{
	"cache_size": 1 << 20, "mem_table_size": 1 << 20, "mem_table_stop_writes_threshold": 2, "lbase_max_bytes": 1 << 20,
	"l0_compaction_threshold": 1, "l0_stop_writes_threshold": 2, "max_open_files": 100, "bytes_per_sync": 4 << 10,
}

// sizeOptions are the options that count bytes.
var sizeOptions = []string{"cache_size", "mem_table_size", "lbase_max_bytes", "bytes_per_sync"}

// Driver describes the engine to the store. A nil disk is the operating system's file system.
func Driver(disk vfs.FS) public.Driver {
	return public.Driver{
		Open: func(c public.Config) (public.Engine, error) {
			config := ConfigOf(c)
			config.FS = disk
			e, err := Open(c.Dir, config, c.Log)
			if err != nil {
				return nil, err
			}
			return e, nil
		},
		CheckOptions: func(options map[string]string) error {
			_, err := ConfigOf(public.Config{Options: options}).options()
			return err
		},
	}
}

// ConfigOf returns the profile with the options.
func ConfigOf(from public.Config) Config {
	c := DefaultConfig()
	if from.SmallProfile {
		c = SmallConfig()
	}
	c.Options, c.Fail = from.Options, from.Fail
	return c
}

// options returns Pebble's options, or an error if c.Options are wrong.
func (c Config) options() (*pebble.Options, error) {
	o := &pebble.Options{
		FS: c.FS, CacheSize: c.CacheBytes,
		FormatMajorVersion: pebble.FormatTableFormatV6,
		MemTableSize:       c.MemtableBytes, MemTableStopWritesThreshold: memtablesMax,
		L0CompactionThreshold: 2, ReadOnly: c.SoleCopy != nil,
	}
	for name, value := range c.Options {
		minimum, ok := optionMinimums[name]
		if !ok {
			return nil, fmt.Errorf("option %q is not supported: use one of %s", name, strings.Join(slices.Sorted(maps.Keys(optionMinimums)), ", "))
		}
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil && slices.Contains(sizeOptions, name) {
			n, err = budget.ParseSize(value)
		}
		if err != nil || n < minimum {
			return nil, fmt.Errorf("option %s=%s: the value must be an integer of at least %d; a size may have a unit, as in 16MiB", name, value, minimum)
		}
		err = o.Parse(fmt.Sprintf("[Options]\n%s=%d", name, n), nil)
		if err != nil {
			return nil, fmt.Errorf("option %s=%s: %w", name, value, err)
		}
	}
	o.EnsureDefaults()
	return o, o.Validate()
}
