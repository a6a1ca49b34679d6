package workload

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// story is calls of group 0, one after the other, and the history that they left.
type story struct {
	calls   []call
	answers []answer
	looks   []look
	changes []change
}

// The calls of trueStory.
const (
	granted = iota
	putBoth
	readOne
	swapped
	notSwapped
	revoked
	putTooLate
	putAgain
	removedAll
	readNothing
)

// trueStory is as etcd would have it.
func trueStory() *story {
	k0, k1, all := group(0).key(0), group(0).key(1), span{0, keys}
	a0, a1, b0, e1 := item{k0, "a", 2, 2, 1, 0}, item{k1, "a", 2, 2, 1, 1}, item{k0, "b", 2, 3, 2, 0}, item{k1, "e", 5, 5, 1, 0}
	has := func(items ...item) result { return result{items, len(items)} }
	put0, put1, leased1, getAll := op{verb: put, span: only(0)}, op{verb: put, span: only(1)}, op{verb: put, span: only(1), leased: true}, op{verb: get, span: all}
	s := &story{
		looks:   []look{{0, all, 2, []item{a0, a1}}},
		changes: []change{{k0, "a", "", 2}, {k1, "a", "", 2}, {k0, "b", "a", 3}, {k1, "", "a", 4}, {k1, "e", "", 5}, {k0, "", "b", 6}, {k1, "", "e", 6}},
	}
	add := func(c call, o outcome, revision int64, results ...result) {
		s.calls, s.answers = append(s.calls, c), append(s.answers, answer{outcome: o, revision: revision, results: results})
	}
	add(call{then: []op{{verb: grant}}}, succeeded, 0, has())
	add(call{value: "a", then: []op{put0, leased1}}, succeeded, 2, has(), has())
	add(call{then: []op{{verb: get, span: all, limit: 1}}}, succeeded, 2, result{[]item{a0}, 2})
	add(call{value: "b", when: []condition{{span: only(1), value: "a"}}, then: []op{put0, getAll}}, succeeded, 3, has(a0), has(b0, a1))
	add(call{value: "c", when: []condition{{span: all, revision: 2}}, then: []op{put1}, otherwise: []op{getAll}}, failed, 3, has(b0, a1))
	add(call{then: []op{{verb: revoke}}}, succeeded, 4, has())
	add(call{value: "d", then: []op{leased1}}, wrongLease, 0)
	add(call{value: "e", then: []op{put1}}, succeeded, 5, has())
	add(call{then: []op{{verb: remove, span: all}}}, succeeded, 6, has(b0, e1))
	add(call{then: []op{getAll}}, succeeded, 6, has())
	return s
}

func (s *story) load() *load {
	l := &load{looks: s.looks}
	for i, c := range s.calls {
		op := porcupine.Operation{ClientId: i, Input: c, Output: s.answers[i], Call: int64(2 * i), Return: int64(2*i + 1)}
		if s.answers[i].outcome == open {
			op.Return = math.MaxInt64
		}
		l.history = append(l.history, op)
	}
	return l
}

// endWith forgets later calls, which might give a fault away by themselves.
func (s *story) endWith(call int) { s.calls = s.calls[:call+1] }

func (s *story) lose(change int) { s.changes = slices.Delete(s.changes, change, change+1) }

// TestTrueStoryPasses whichever of its answers are lost, and if all calls were at one time.
func TestTrueStoryPasses(t *testing.T) {
	for lost := range 1 << len(trueStory().calls) {
		s := trueStory()
		for i := range s.answers {
			if lost>>i&1 == 1 {
				s.answers[i] = answer{outcome: open}
			}
		}
		is, l := truthOf(s.changes), s.load()
		history := is.resolve(l.history)
		expect(t, fmt.Sprintf("without %b", lost), slices.Concat(is.prevs(), is.answered(l), inOrder(history), linearizable(history, t.ArtifactDir())), "")
		for i := range history {
			history[i].Call = -history[i].Call
		}
		expect(t, fmt.Sprintf("at one time, without %b", lost), linearizable(history, t.ArtifactDir()), "")
	}
}

// TestModelCatches what must not happen.
func TestModelCatches(t *testing.T) {
	for name, spoil := range map[string]func(*story){
		"a stale read": func(s *story) {
			s.answers[readNothing] = answer{outcome: succeeded, revision: 3, results: s.answers[notSwapped].results}
		},
		"a revision that falls":           func(s *story) { s.answers[readNothing].revision = 1 },
		"a range of two times":            func(s *story) { s.answers[notSwapped].results[0].items[0] = s.looks[0].saw[0] },
		"a wrong count":                   func(s *story) { s.answers[readOne].results[0].count = 1 },
		"a wrong version":                 func(s *story) { s.answers[readOne].results[0].items[0].version++ },
		"a wrong create revision":         func(s *story) { s.answers[removedAll].results[0].items[1].create = 2 },
		"a key that lost its lease":       func(s *story) { s.answers[notSwapped].results[0].items[1].lease = 0 },
		"half a transaction":              func(s *story) { s.endWith(putBoth); s.lose(1) },
		"half of one without an answer":   func(s *story) { s.endWith(putBoth); s.lose(1); s.answers[putBoth] = answer{outcome: open} },
		"one that misses its own put":     func(s *story) { s.answers[swapped].results[1].items = s.looks[0].saw },
		"success against another key":     func(s *story) { s.calls[swapped].when[0].value = "z" },
		"failure though nothing changed":  func(s *story) { s.calls[notSwapped].when[0].revision = 3 },
		"half a range removed":            func(s *story) { s.endWith(removedAll); s.lose(6) },
		"a key that outlives its lease":   func(s *story) { s.endWith(revoked); s.lose(3) },
		"a revoke that takes another key": func(s *story) { s.endWith(revoked); s.changes[4] = change{group(0).key(0), "", "b", 4} },
		"a put with a revoked lease":      func(s *story) { s.endWith(putAgain); s.calls[putAgain].then[0].leased = true },
		"a lease that is lost":            func(s *story) { s.endWith(putBoth); s.answers[putBoth] = answer{outcome: wrongLease} },
		"a lease that is granted twice":   func(s *story) { s.calls[readOne], s.answers[readOne] = s.calls[granted], s.answers[granted] },
		"a removal that was refused":      func(s *story) { s.answers[removedAll] = answer{outcome: refused} },
	} {
		s := trueStory()
		spoil(s)
		expect(t, name, linearizable(truthOf(s.changes).resolve(s.load().history), t.ArtifactDir()), "not linearizable")
	}
}

// history is a: 1, b: 1, a: 2, a deleted.
func history() []change {
	return []change{{"a", "1", "", 2}, {"b", "1", "", 3}, {"a", "2", "1", 4}, {"a", "", "2", 5}}
}

// TestTruthCatches answers that do not fit to the cluster's history.
func TestTruthCatches(t *testing.T) {
	then := func(value string) func(*story) {
		return func(s *story) { s.changes = append(s.changes, change{group(0).key(1), value, "", 7}) }
	}
	for name, c := range map[string]struct {
		spoil func(*story)
		find  string
	}{
		"a read of another time":      {func(s *story) { s.looks[0].at = 3 }, "a client saw"},
		"a read that misses a key":    {func(s *story) { s.looks[0].saw = s.looks[0].saw[:1] }, "a client saw"},
		"a lost write":                {func(s *story) { s.lose(4) }, "was acknowledged"},
		"a write elsewhere":           {func(s *story) { s.answers[putAgain].revision++ }, "was acknowledged"},
		"a write done twice":          {then("e"), "2 times"},
		"a write of the other branch": {then("c"), "refused, and done"},
		"a write without its lease":   {func(s *story) { then(s.calls[putTooLate].value)(s) }, "refused, and done"},
		"an error that says too much": {func(s *story) {
			s.answers[putAgain] = answer{outcome: outcomeOf(rpctypes.ErrGRPCRequestTooManyRequests)}
		}, "refused, and done"},
		"a wrong previous value": {func(s *story) { s.changes[2].prev = "z" }, "says that there was"},
	} {
		s := trueStory()
		c.spoil(s)
		is := truthOf(s.changes)
		expect(t, name, append(is.prevs(), is.answered(s.load())...), c.find)
	}
}

// TestOrderCatches a store that goes back in time, though each group looks right.
func TestOrderCatches(t *testing.T) {
	at := func(v verb, begin, end, revision int64) porcupine.Operation {
		return porcupine.Operation{Input: call{then: []op{{verb: v}}}, Call: begin, Return: end, Output: answer{outcome: succeeded, revision: revision}}
	}
	expect(t, "in order", inOrder([]porcupine.Operation{at(put, 0, 1, 2), at(get, 2, 3, 2), at(put, 4, 5, 3)}), "")
	expect(t, "at a time", inOrder([]porcupine.Operation{at(put, 0, 3, 3), at(get, 2, 4, 2)}), "")
	expect(t, "a read of the past", inOrder([]porcupine.Operation{at(put, 0, 1, 3), at(get, 2, 3, 2)}), "had been seen")
	expect(t, "two writes at a revision", inOrder([]porcupine.Operation{at(put, 0, 1, 3), at(put, 2, 3, 3)}), "had been seen")
}

// TestWatcherCatches what a watcher must not get.
func TestWatcherCatches(t *testing.T) {
	events := func(changes ...change) clientv3.WatchResponse {
		var resp clientv3.WatchResponse
		for _, c := range changes {
			e := &clientv3.Event{Type: mvccpb.PUT, Kv: &mvccpb.KeyValue{Key: []byte(c.key), Value: []byte(c.value), ModRevision: c.revision}}
			if c.prev != "" {
				e.PrevKv = &mvccpb.KeyValue{Value: []byte(c.prev)}
			}
			resp.Events = append(resp.Events, e)
			resp.Header = &pb.ResponseHeader{Revision: c.revision}
		}
		return resp
	}
	under := func(header int64, changes ...change) clientv3.WatchResponse {
		resp := events(changes...)
		resp.Header.Revision = header
		return resp
	}
	progress := func(revision int64) clientv3.WatchResponse {
		return clientv3.WatchResponse{Header: &pb.ResponseHeader{Revision: revision}}
	}
	h := history()
	for name, c := range map[string]struct {
		got  []clientv3.WatchResponse
		find string
	}{
		"everything":                      {[]clientv3.WatchResponse{events(h[0], h[1]), progress(3), events(h[2:]...)}, ""},
		"a lost event":                    {[]clientv3.WatchResponse{events(h[0], h[2], h[3])}, "as its change 1"},
		"an event twice":                  {[]clientv3.WatchResponse{events(h[0]), events(h[0]), events(h[1:]...)}, "got revision 2 after 2"},
		"events in another order":         {[]clientv3.WatchResponse{events(h[1]), events(h[0], h[2], h[3])}, "got revision 2 after 3"},
		"progress ahead of events":        {[]clientv3.WatchResponse{events(h[:2]...), progress(4), events(h[2:]...)}, "everything up to 4"},
		"a header ahead of events":        {[]clientv3.WatchResponse{under(4, h[:2]...), events(h[2:]...)}, "after a response with the header 4"},
		"a header behind its events":      {[]clientv3.WatchResponse{under(3, h...)}, "under the header 3"},
		"a header after the last event":   {[]clientv3.WatchResponse{under(9, h...)}, ""},
		"progress that falls":             {[]clientv3.WatchResponse{events(h...), progress(5), progress(4)}, "went back"},
		"an event without previous value": {[]clientv3.WatchResponse{events(h[0], h[1], change{"a", "2", "", 4}, h[3])}, "as its change 2"},
	} {
		w := &watcher{name: "a watcher"}
		for _, resp := range c.got {
			w.note(resp)
		}
		expect(t, name, truthOf(h).watched(w), c.find)
	}
	var backlog []change
	for revision := range int64(backlogRevisions + 1) {
		backlog = append(backlog, change{key: "a", value: "v", revision: revision + 1})
	}
	for split, find := range map[int]string{backlogRevisions: "", backlogRevisions - 1: "after a response with the header"} {
		w := &watcher{name: "a watcher"}
		w.note(under(backlogRevisions+1, backlog[:split]...))
		w.note(events(backlog[split:]...))
		expect(t, "a split backlog", w.findings, find)
	}
}

// expect wants a finding that has the text, or none.
func expect(t *testing.T, name string, findings []string, text string) {
	t.Helper()
	if all := strings.Join(findings, "; "); text == "" && all != "" || !strings.Contains(all, text) {
		t.Errorf("%s: found %q, want %q", name, all, text)
	}
}
