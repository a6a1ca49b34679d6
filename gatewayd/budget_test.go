package gatewayd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestSharesOfTheBudget(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		args []string
		want shares
	}{
		"no budget keeps the limits on requests of release 0.1.0": {
			want: shares{cache: 64 * mib, ring: 4 * mib, unsent: 2048 * mib, waiting: 1024 * mib, inflight: 32 * mib},
		},
		"a budget limits every part": {
			args: []string{"--memory-budget=192MiB"},
			want: shares{cache: 48 * mib, ring: 3 * mib, unsent: 64 * mib, waiting: 96 * mib, inflight: 24 * mib},
		},
		"flags override shares, and the largest request fits the queue": {
			args: []string{"--memory-budget=32MiB", "--cache-bytes=0", "--watch-ring-bytes=0", "--unsent-bytes=1GiB"},
			want: shares{unsent: 1024 * mib, waiting: 16 * mib, inflight: 4 * mib},
		},
	} {
		cfg, fs := DefaultConfig(), pflag.NewFlagSet(name, pflag.ContinueOnError)
		cfg.AddFlags(fs)
		if err := fs.Parse(c.args); err != nil {
			t.Fatal(err)
		}
		cfg.MemoryLimit = cfg.MemoryBudget
		if got := cfg.shares(); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestOnlyALimitLowersTheLimitsOnClients(t *testing.T) {
	const mib = 1 << 20
	cfg := DefaultConfig()
	cfg.MemoryBudget = 192 * mib
	advised := cfg.clientLimits()
	cfg.MemoryLimit = 192 * mib
	limited := cfg.clientLimits()
	if advised.Process != 0 || advised.Share != 8192*mib || advised.Unsent != 2048*mib {
		t.Errorf("without a limit: %+v", advised)
	}
	if limited.Process != 192*mib || limited.Share != 96*mib || limited.Unsent != 64*mib {
		t.Errorf("with a limit: %+v", limited)
	}
}

func TestLargestRequestFitsInEveryLimit(t *testing.T) {
	const request = 32 << 20
	cfg := DefaultConfig()
	cfg.MemoryLimit = 1
	cfg.RequestBytesMax = request
	limits := cfg.clientLimits()
	if limits.Share < 4*request || limits.Process < MemoryBudgetMin {
		t.Errorf("the limits %+v are less than the request takes in JSON", limits)
	}
}

func TestCacheMustLeaveRoomForClients(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		cache, limit int64
		refusal      string
	}{
		{cache: FromBudget, limit: 1},
		{cache: 1024 * mib},
		{cache: 64 * mib, limit: 96 * mib},
		{cache: 64*mib + 1, limit: 96 * mib, refusal: "at most 64MiB"},
		{cache: 42 * mib, limit: 32 * mib},
		{cache: 112 * mib, limit: 32 * mib, refusal: "--cache-bytes=112MiB: this cache leaves no memory for clients; use at most 42MiB"},
	} {
		cfg := DefaultConfig()
		cfg.CacheBytes = c.cache
		cfg.MemoryLimit = c.limit
		err := cfg.checkSizes()
		if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
