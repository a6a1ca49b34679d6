package membership

import (
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

func TestLogRejectsStoresOfAnotherOrigin(t *testing.T) {
	logs := []Identity{{Origin: 1}, {Origin: 2, Seed: 5}, {Origin: 2, Seed: 6}, {Origin: 2}, {}}
	restored, applied := logid.ID{Epoch: 2}, logid.ID{Epoch: 2, Index: 9}
	for name, c := range map[string]struct {
		at       logid.ID
		recorded *logpb.Origin
		// rejected has an x for each of the logs that rejects the store.
		rejected string
	}{
		"empty":                            {logid.ID{}, nil, "....."},
		"restored":                         {restored, &logpb.Origin{Epoch: 2, Seed: 5}, "x.x.x"},
		"restored by an old release":       {restored, nil, "x...x"},
		"restored, then served":            {applied, &logpb.Origin{Epoch: 2, Seed: 5}, "x.x.."},
		"began empty, then recovered":      {applied, &logpb.Origin{Epoch: 1}, ".xxx."},
		"old release in the first epoch":   {logid.ID{Epoch: 1, Index: 9}, nil, ".xxx."},
		"old release in a following epoch": {applied, nil, "....."},
	} {
		for i, log := range logs {
			got := log.Rejects(&consensuspb.DeliverStart{After: c.at.Proto(), Origin: c.recorded})
			if got != (c.rejected[i] == 'x') {
				t.Errorf("%s: the log of origin %d and seed %d rejects the store: %v", name, log.Origin, log.Seed, got)
			}
		}
	}
}
