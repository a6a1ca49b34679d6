package allinone

import (
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/stored"
)

func TestMemberComparesAllKeysAsOftenAsASeparateStore(t *testing.T) {
	for arg, want := range map[string]time.Duration{
		"--name=m1":                            stored.DefaultConfig().CompareKeysInterval,
		"--corrupt-check-time=0":               0,
		"--experimental-corrupt-check-time=5m": 5 * time.Minute,
	} {
		fs := pflag.NewFlagSet("member", pflag.ContinueOnError)
		flags := etcdflags.Register(fs)
		err := fs.Parse([]string{"--data-dir=" + t.TempDir(), arg})
		if err != nil {
			t.Fatal(err)
		}
		config, err := flags.Config(nil)
		if err != nil {
			t.Fatal(err)
		}
		m := member{Config: config}
		store := m.config().Store
		if store.CompareKeysInterval != want {
			t.Errorf("with %s, the interval is %v, want %v", arg, store.CompareKeysInterval, want)
		}
	}
}
