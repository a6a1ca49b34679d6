package node_test

import (
	"maps"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// byLabel returns the series of a metric that has at most one label, by its value.
func byLabel(t *testing.T, c prometheus.Collector) map[string]float64 {
	t.Helper()
	r := prometheus.NewRegistry()
	r.MustRegister(c)
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	out := make(map[string]float64)
	for _, f := range families {
		for _, m := range f.Metric {
			label := ""
			if len(m.Label) > 0 {
				label = m.Label[0].GetValue()
			}
			out[label] = m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
	}
	return out
}

// Whoever hears a leader refuses a pre-vote by saying nothing, and counts it.
func TestPreVotesAreCounted(t *testing.T) {
	w := newWorld(t, 1, 3)
	lead := w.waitLeader()
	m, other := w.machines[lead.id%3], w.machines[(lead.id+1)%3]
	before := map[*machine]map[string]float64{}
	for _, o := range w.machines {
		before[o] = byLabel(t, o.metrics.PreVotes)
	}
	grown := func(m *machine, result string) float64 {
		return byLabel(t, m.metrics.PreVotes)[result] - before[m][result]
	}
	w.cut = func(_, to uint64) bool { return to == m.id }
	w.until("it seeks votes twice", 5*electionTicks, func() bool { return grown(m, "sought") == 4 })
	for _, o := range []*machine{lead, other} {
		if refused, granted := grown(o, "refused"), grown(o, "granted"); refused != 2 || granted != 0 {
			t.Errorf("member %d refused %v and granted %v of two", o.id, refused, granted)
		}
	}
	w.cut = nil
	lead.crash()
	w.until("another leader", 5*electionTicks, func() bool { return m.node.Leadership() != nil || other.node.Leadership() != nil })
	if grown(m, "granted")+grown(other, "granted") == 0 {
		t.Error("a leader was elected, and nobody granted a pre-vote")
	}
}

// Between two leaders, a member knows no leader. That is no further change.
func TestEachLeaderChangeCountsOnce(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	lead := w.waitLeader()
	before := map[*machine]float64{}
	for _, m := range w.followers(lead) {
		before[m] = byLabel(t, m.metrics.LeaderChanges)[""]
	}
	lead.crash()
	w.waitLeader()
	w.run(electionTicks)
	for m, count := range before {
		got := byLabel(t, m.metrics.LeaderChanges)[""] - count
		if got != 1 {
			t.Errorf("member %d has counted %v changes", m.id, got)
		}
	}
}

func TestWaitsAreCountedByReason(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	lead := w.waitLeader()
	// expect waits for the members that have something to wait for.
	expect := func(want map[string]float64) {
		t.Helper()
		var got map[string]float64
		for range 3 * electionTicks {
			got = byLabel(t, lead.metrics.Candidates)
			if len(got) != 8 {
				t.Fatalf("reasons are %v", got)
			}
			maps.DeleteFunc(got, func(_ string, n float64) bool { return n == 0 })
			if maps.Equal(got, want) {
				return
			}
			w.tick()
		}
		t.Errorf("members wait for %v, want %v", got, want)
	}
	expect(map[string]float64{})
	s, err := w.addMember(row(4))
	if err != nil {
		t.Fatal(err)
	}
	expect(map[string]float64{"not_started": 1})
	m := w.add(4)
	m.store.gone = true
	m.join(s)
	expect(map[string]float64{"store_missing": 1})
	m.paused = true
	expect(map[string]float64{"unreachable": 1})
	m.paused, m.store.gone = false, false
	expect(map[string]float64{"ready": 1})
	expect(map[string]float64{})
	if s, err = w.addMember(row(5)); err != nil {
		t.Fatal(err)
	}
	w.add(5).join(s)
	expect(map[string]float64{"cooldown": 1})
	for _, o := range w.machines[:4] { // the voters
		o.paused = o != lead
	}
	expect(map[string]float64{"quorum": 1})
	lead.node.HandOver()
	for _, o := range w.machines {
		o.paused = false
	}
	expect(map[string]float64{})
}
