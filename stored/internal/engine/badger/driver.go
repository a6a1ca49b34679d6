package badger

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/quartet-kv/quartet/services/lib/budget"
	public "github.com/quartet-kv/quartet/stored/engine"
)

// Driver describes the engine to the store.
func Driver() public.Driver {
	return public.Driver{
		Open: func(c public.Config) (public.Engine, error) {
			config, err := ConfigOf(c)
			if err != nil {
				return nil, err
			}
			e, err := Open(c.Dir, config, c.Log)
			if err != nil {
				return nil, err
			}
			return e, nil
		},
		CheckOptions: func(options map[string]string) error {
			_, err := ConfigOf(public.Config{Options: options})
			return err
		},
	}
}

// ConfigOf returns the profile with the options applied. The options have the names of Badger's superflag. This
// package depends on the values of Badger's other options, so it refuses them.
func ConfigOf(from public.Config) (Config, error) {
	c := DefaultConfig()
	if from.SmallProfile {
		c = SmallConfig()
	}
	c.Fail, c.Fixed = from.Fail, len(from.Options) > 0
	for name, value := range from.Options {
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil && strings.HasSuffix(name, "size") {
			n, err = budget.ParseSize(value)
		}
		switch name {
		case "memtablesize":
			c.MemtableBytes = n
		case "nummemtables":
			c.Memtables = int(n)
		case "basetablesize":
			c.TableBytes = n << tableGrowthShift
		case "numcompactors":
			c.Compactors = int(n)
		default:
			return c, fmt.Errorf("option %q is not supported: use basetablesize, memtablesize, numcompactors or nummemtables", name)
		}
		if err != nil || int64(int32(n)) != n {
			return c, fmt.Errorf("option %s=%s: the value must be an integer below 2^31; a size may have a unit, as in 16MiB", name, value)
		}
	}
	return c, c.Validate()
}
