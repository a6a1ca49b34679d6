package pebble

import (
	"testing"

	"github.com/quartet-kv/quartet/stored/engine/enginetest"
	"github.com/quartet-kv/quartet/stored/internal/engine/filetest"
)

func TestEngine(t *testing.T) {
	enginetest.Run(t, Driver(nil))
}

func TestDamage(t *testing.T) {
	open := opener(SmallConfig())
	filetest.Damage(t, filetest.Killed(t, open), open, filetest.MissingRows)
}

func TestOptions(t *testing.T) {
	for name, value := range map[string]string{
		"disable_wal": "true", "cache_size": "1", "mem_table_size": "99999999999", "l0_compaction_threshold": "500", "max_open_files": "100\ndisable_wal=true",
	} {
		if Driver(nil).CheckOptions(map[string]string{name: value}) == nil {
			t.Errorf("%s=%s is accepted", name, value)
		}
	}
	c := SmallConfig()
	c.Options = map[string]string{"cache_size": "3MB", "mem_table_size": "2000000"}
	if o, err := c.options(); err != nil || o.CacheSize != 3000000 || o.MemTableSize != 2000000 || o.L0CompactionThreshold != 2 {
		t.Errorf("Pebble has the options %v: %v", o, err)
	}
}
