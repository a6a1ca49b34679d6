package workload

import (
	"fmt"
	"slices"

	"github.com/anishathalye/porcupine"
)

// keys are in a group.
const keys = 4

// group is a few keys and one lease. No call goes beyond its group, so an order of calls
// is looked for in each by itself, and an hour is no harder than its worst second.
type group int

// groupsMax is the number of groups that belong to one workload.
const groupsMax = 1 << 20

func (g group) prefix() string   { return fmt.Sprintf("robust/%d/", g/groupsMax) }
func (g group) key(n int) string { return fmt.Sprintf("%s%d/%d", g.prefix(), g%groupsMax, n) }
func (g group) lease() int64     { return int64(g) + 1 }

// span is the keys of a group from one up to another, which is left out.
type span struct{ from, to int }

func only(key int) span { return span{key, key + 1} }

// verb is what an op does.
type verb string

const (
	get    verb = "get"
	put    verb = "put"
	remove verb = "remove"
	grant  verb = "grant"  // the group's lease; never in a transaction
	revoke verb = "revoke" // likewise
)

// op is a request by itself, or one within a transaction.
type op struct {
	verb verb
	span
	limit  int  // get; 0 is none
	leased bool // put
}

// condition is about each key of a span that is there: it has a value, or, if none is
// named, has not changed after a revision.
type condition struct {
	span
	value    string
	revision int64
}

// call is what a client asked: a transaction, unless it is one op without a condition.
type call struct {
	group           group
	value           string // of all its puts, and of no other call's
	when            []condition
	then, otherwise []op
}

// blind calls change something and leave no value by which to tell that it was they. In
// a transaction, a branch that removes also puts.
func (c call) blind() bool {
	return c.plain() && c.then[0].verb != get && c.then[0].verb != put
}

func (c call) plain() bool { return len(c.when) == 0 && len(c.then) == 1 }

// item is a key-value; the zero one is a key that is not there.
type item struct {
	key, value           string
	create, mod, version int64
	lease                int64
}

// result is what an op found: the keys that it read, or as they were before it wrote.
type result struct {
	items []item
	count int // without the limit
}

func (r result) equal(o result) bool { return r.count == o.count && slices.Equal(r.items, o.items) }

// outcome is how a call ended.
type outcome string

const (
	open       outcome = "open"        // an error after which it may be done at any time, or never
	refused    outcome = "refused"     // an error that says that it was not done, whatever the keys are
	succeeded  outcome = "succeeded"   // the conditions held
	failed     outcome = "failed"      // they did not
	wrongLease outcome = "wrong lease" // it is not there, or for a grant: it is
)

// answer is what a client was told, and what truth.resolve adds.
type answer struct {
	outcome  outcome
	results  []result
	revision int64 // of the store after the call; 0 is not told
	// left is the group at that revision by the cluster's history; nil is not known.
	left *[keys]stamped
}

// stamped is as much of an item as the history tells.
type stamped struct {
	value string
	mod   int64
}

// state is one group.
type state struct {
	items   [keys]item
	granted bool
	// revision is the least that the store can be at: other groups raise it, too.
	revision int64
}

// model is etcd's promise about a group: each call takes effect at once and as a whole,
// at some moment between its beginning and its end, and one that changes keys makes a new
// revision.
var model = porcupine.Model{
	Init:              func() any { return state{} },
	Step:              func(s, input, output any) (bool, any) { return step(s.(state), input.(call), output.(answer)) },
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v: %+v", input, output) },
}

// step tells whether a call may be answered so in a state, and what it leaves.
func step(before state, c call, a answer) (bool, state) {
	s := before
	outcome, results := s.call(c, a.revision)
	if a.outcome != open && (a.outcome != outcome || !slices.EqualFunc(a.results, results, result.equal)) {
		return false, before
	}
	if s.items != before.items {
		s.revision++
	}
	if a.revision != 0 && a.revision < s.revision || a.left != nil && *a.left != s.stamps() {
		return false, before
	}
	s.revision = max(s.revision, a.revision)
	return true, s
}

// call does what etcd would, and writes at a revision.
func (s *state) call(c call, revision int64) (outcome, []result) {
	outcome, ops := succeeded, c.then
	if slices.ContainsFunc(c.when, s.breaks) {
		outcome, ops = failed, c.otherwise
	}
	for _, o := range ops {
		if s.granted && o.verb == grant || !s.granted && (o.verb == revoke || o.leased) {
			return wrongLease, nil
		}
	}
	var results []result
	for _, o := range ops {
		results = append(results, s.find(o.span, o.limit))
		s.apply(c, o, revision)
	}
	return outcome, results
}

func (s *state) breaks(c condition) bool {
	there := s.find(c.span, 0).items
	if c.value != "" {
		return len(there) == 0 || slices.ContainsFunc(there, func(it item) bool { return it.value != c.value })
	}
	return slices.ContainsFunc(there, func(it item) bool { return it.mod > c.revision })
}

func (s *state) find(in span, limit int) (r result) {
	for _, it := range s.items[in.from:in.to] {
		if it.value == "" {
			continue
		}
		if r.count++; limit == 0 || r.count <= limit {
			r.items = append(r.items, it)
		}
	}
	return r
}

func (s *state) apply(c call, o op, revision int64) {
	switch o.verb {
	case put:
		it := &s.items[o.from]
		if it.value == "" {
			it.key, it.create = c.group.key(o.from), revision
		}
		it.value, it.mod, it.version, it.lease = c.value, revision, it.version+1, 0
		if o.leased {
			it.lease = c.group.lease()
		}
	case remove:
		clear(s.items[o.from:o.to])
	case grant:
		s.granted = true
	case revoke:
		s.granted = false
		for i, it := range s.items {
			if it.lease != 0 {
				s.items[i] = item{}
			}
		}
	}
}

func (s *state) stamps() (all [keys]stamped) {
	for i, it := range s.items {
		all[i] = stamped{it.value, it.mod}
	}
	return all
}
