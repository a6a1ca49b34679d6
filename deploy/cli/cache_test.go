package cli

import (
	"context"
	"strings"
	"testing"
	"time"
)

func TestOversizedCacheStopsTheStart(t *testing.T) {
	for command, want := range map[string]string{
		"member":                              "at most 256MiB",
		"up --members=1 --gateways=2":         "at most 128MiB",
		"up --members=1 --gateways=2 --split": "at most 64MiB",
	} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // ends a cluster that has started
		args := strings.Fields("quartet " + command + " --memory-budget=768MiB --cache-bytes=257MiB")
		status, out := execute(ctx, append(args, "--data-dir="+t.TempDir())...)
		cancel()
		if status != 1 || !strings.Contains(out, "--cache-bytes=257MiB") || !strings.Contains(out, want) {
			t.Errorf("%s: got %d and %q, want %q", command, status, out, want)
		}
	}
}
