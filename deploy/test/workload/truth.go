package workload

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/anishathalye/porcupine"
)

// truth is the history that the cluster has in the end.
type truth struct {
	changes []change
	byKey   map[string][]change
	// wrote has the revisions at which a value was put.
	wrote map[string][]int64
}

// readTruth reads every change up to that of the last key. It takes the compacted changes from the first watcher, which
// is then compared with the other watchers and with the answers to the calls.
func (w *Workload) readTruth(ctx context.Context) (*truth, error) {
	final, saw := &watcher{name: "the last watcher", prefix: w.prefix(), last: w.lastKey()}, w.watchers[0].changes
	final.follow(ctx, w.clients[0], w.compacted+1)
	if len(final.findings) > 0 {
		return nil, fmt.Errorf("%v", final.findings)
	}
	old, _ := slices.BinarySearchFunc(saw, w.compacted+1, func(c change, r int64) int { return int(c.revision - r) })
	return truthOf(slices.Concat(saw[:old], final.changes)), nil
}

func truthOf(changes []change) *truth {
	t := &truth{changes: changes, byKey: make(map[string][]change), wrote: make(map[string][]int64)}
	for _, c := range changes {
		t.byKey[c.key] = append(t.byKey[c.key], c)
		if at := t.wrote[c.value]; c.value != "" && !slices.Contains(at, c.revision) {
			t.wrote[c.value] = append(at, c.revision)
		}
	}
	return t
}

// at is what a key was at a revision.
func (t *truth) at(key string, revision int64) change {
	changes := t.byKey[key]
	i, _ := slices.BinarySearchFunc(changes, revision+1, func(c change, r int64) int { return int(c.revision - r) })
	if i == 0 || changes[i-1].value == "" {
		return change{}
	}
	return changes[i-1]
}

// findingsMax is how many findings of a kind are told.
const findingsMax = 5

// watched compares what a watcher got with the truth.
func (t *truth) watched(w *watcher) []string {
	if i := firstDifference(w.changes, t.changes); i >= 0 {
		w.finding("got %s as its change %d, which was %s", nth(w.changes, i), i, nth(t.changes, i))
	}
	return w.firstFindings()
}

func firstDifference(a, b []change) int {
	for i := range max(len(a), len(b)) {
		if i >= len(a) || i >= len(b) || a[i] != b[i] {
			return i
		}
	}
	return -1
}

func nth(all []change, i int) string {
	if i >= len(all) {
		return "nothing"
	}
	return fmt.Sprintf("%+v", all[i])
}

// prevs checks each previous value.
func (t *truth) prevs() (findings []string) {
	for _, c := range t.changes {
		if before := t.at(c.key, c.revision-1); before.value != c.prev && len(findings) < findingsMax {
			findings = append(findings, fmt.Sprintf("%+v says that there was %q, which was %q", c, c.prev, before.value))
		}
	}
	return findings
}

// answered checks what clients were told against the truth.
func (t *truth) answered(l *load) (findings []string) {
	find := func(format string, args ...any) {
		if len(findings) < findingsMax {
			findings = append(findings, fmt.Sprintf(format, args...))
		}
	}
	for _, k := range l.looks {
		var was []change
		for n := k.from; n < k.to; n++ {
			if c := t.at(k.group.key(n), k.at); c.value != "" {
				was = append(was, c)
			}
		}
		if !slices.EqualFunc(was, k.saw, func(c change, it item) bool { return c.key == it.key && c.value == it.value && c.revision == it.mod }) {
			find("there was %+v, and a client saw %+v", was, k)
		}
	}
	for _, op := range l.history {
		c, a := op.Input.(call), op.Output.(answer)
		switch at := t.wrote[c.value]; {
		case len(at) > 1:
			find("%+v was done %d times", c, len(at))
		case acknowledged(c, a) && !slices.Contains(at, a.revision):
			find("%+v was acknowledged at revision %d, and done at %v", c, a.revision, at)
		case !acknowledged(c, a) && a.outcome != open && len(at) > 0:
			find("%+v was refused, and done: %+v", c, a)
		}
	}
	return findings
}

// acknowledged tells whether a client was told that its value was put.
func acknowledged(c call, a answer) bool {
	puts := func(o op) bool { return o.verb == put }
	return a.outcome == succeeded && slices.ContainsFunc(c.then, puts) || a.outcome == failed && slices.ContainsFunc(c.otherwise, puts)
}

// resolve finds the revisions of calls whose outcome is open: no value is written twice, so
// each is in the truth, or changed nothing and is left out. Else there were too many orders to
// look at. Blind calls stay as they are. Each call with a revision learns what it must have left.
func (t *truth) resolve(history []porcupine.Operation) []porcupine.Operation {
	resolved := make([]porcupine.Operation, 0, len(history))
	for _, op := range history {
		c, a := op.Input.(call), op.Output.(answer)
		switch at := t.wrote[c.value]; {
		case a.outcome == open && len(at) > 0:
			a.revision = at[0]
		case a.outcome == open && !c.blind(), a.outcome == refused:
			continue
		}
		if a.revision != 0 {
			a.left = new([keys]stamped)
			for n := range keys {
				is := t.at(c.group.key(n), a.revision)
				a.left[n] = stamped{is.value, is.revision}
			}
		}
		op.Output = a
		resolved = append(resolved, op)
	}
	return resolved
}

// inOrder finds calls that saw a past of the whole store, though no group gives it away: one
// that began after another had ended is of no older revision, and of a newer one if
// it put.
func inOrder(history []porcupine.Operation) (findings []string) {
	ended := slices.SortedFunc(slices.Values(history), func(a, b porcupine.Operation) int { return cmp.Compare(a.Return, b.Return) })
	newest, next := int64(0), 0
	for _, op := range slices.SortedFunc(slices.Values(history), func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) }) {
		for ; ended[next].Return < op.Call; next++ {
			newest = max(newest, revisionOf(ended[next]))
		}
		wrote := acknowledged(op.Input.(call), op.Output.(answer))
		if r := revisionOf(op); r != 0 && (r < newest || wrote && r == newest) && len(findings) < findingsMax {
			findings = append(findings, fmt.Sprintf("%+v was at revision %d, after revision %d had been seen", op.Input, r, newest))
		}
	}
	return findings
}

// revisionOf is where in the store's history a call took effect; 0 is unknown.
func revisionOf(op porcupine.Operation) int64 { return op.Output.(answer).revision }
