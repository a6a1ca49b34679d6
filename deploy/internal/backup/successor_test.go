package backup

import (
	"maps"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
)

func TestPruningDeletesOnlyChainsThatAreContinued(t *testing.T) {
	overtake := func(f *fixture) {
		f.source.restoreTo(1)
		f.load(12)
	}
	compact := func(f *fixture) {
		f.load(4)
		f.source.compacted = f.source.revision()
	}
	newKey := func(f *fixture) {
		//lint:ignore SA1019 Existing backups have X25519 keys.
		identity, err := age.GenerateX25519Identity()
		f.must(err)
		f.identities = append(f.identities, identity)
		f.config.Recipients, err = NewRecipients([]age.Recipient{identity.Recipient()})
		f.must(err)
	}
	restartEmpty := func(f *fixture) { f.source.restoreTo(1) }
	migrate := func(f *fixture) { f.source.cluster++ }
	recordBump := func(f *fixture) {
		plan, err := NewPlan(f.Context(), f.target, Point{})
		f.must(err)
		f.must(plan.RecordBump(f.Context(), Restored{Revision: 9}, "", 3))
	}
	oldRelease := func(f *fixture) {
		f.record(0)
		f.must(f.target.Delete(f.Context(), f.target.names(successorName)[0]))
	}
	type steps []func(*fixture)
	const pruned, kept, offered = "pruned", "kept", "kept, and offered by a restore"
	for name, c := range map[string]struct {
		encrypted     bool
		steps         steps
		quartet, etcd string
	}{
		"restarted empty":             {false, steps{restartEmpty}, offered, offered},
		"overtaken":                   {false, steps{overtake}, offered, offered},
		"overtaken, compacted":        {false, steps{overtake, compact}, offered, kept},
		"overtaken, first key":        {false, steps{overtake, newKey}, offered, offered},
		"overtaken, another key":      {true, steps{overtake, newKey}, offered, kept},
		"restarted empty under 0.9.0": {false, steps{restartEmpty, oldRelease}, kept, kept},
		"compacted":                   {false, steps{compact}, pruned, kept},
		"first key":                   {false, steps{newKey}, pruned, pruned},
		"another key":                 {true, steps{newKey}, pruned, kept},
		"migrated":                    {true, steps{migrate}, pruned, pruned},
		"restored from this backup":   {false, steps{recordBump, overtake}, pruned, pruned},
	} {
		if testing.Short() && name != "compacted" {
			continue
		}
		for source, want := range map[string]string{"quartet": c.quartet, "etcd": c.etcd} {
			t.Run(name+","+source, func(t *testing.T) {
				simulate(t, func(f *fixture) {
					f.source.hidesHistory = source == "etcd"
					if c.encrypted {
						newKey(f)
					}
					f.record(8)
					first, old := f.wantComplete().Chain, f.source.at(9)
					for _, step := range c.steps {
						step(f)
					}
					f.config.BaseInterval, f.config.Retention = 2*time.Second, 5*time.Second
					f.record(60)
					migrate(f) // a third chain continues only the second
					f.record(60)
					if want == pruned {
						f.wantComplete()
						return
					}
					got, _, err := f.restore(f.target, Point{Chain: first})
					if ranges := f.wantIntact(f.target); err != nil || !maps.Equal(got.Keys, old.Keys) || len(ranges) != 2 {
						f.Fatalf("the first chain restored %v, %v; the ranges are %+v", got, err, ranges)
					}
					plan, err := NewPlan(f.Context(), f.target, Point{})
					if f.must(err); (len(plan.Candidates) > 0) != (want == offered) {
						f.Fatalf("a restore offers %v, but the chain should be %s", plan.Candidates, want)
					}
					maps.DeleteFunc(f.target.files, func(name string, _ []byte) bool { return strings.HasPrefix(name, first) })
					f.record(4)
					f.wantComplete()
				})
			})
		}
	}
}
