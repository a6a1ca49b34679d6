package robustness

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// kind of a call.
type kind int

const (
	get  kind = iota
	look      // a serializable get, which may see the past
	put
	swap // put if the key has the expected value
	remove
)

// call is what a client asked.
type call struct {
	kind          kind
	key           string
	value, expect string // an empty value is none: nobody writes it
	also          string // another key: put gives it the value at the same revision, get reads both at one
	saw           answer // look
	// back is how many revisions a look goes into the past.
	back int64
}

// answer is what it was told. Unless known, the call may have been done or not.
type answer struct {
	known    bool
	done     bool   // swap: the value was the expected one; remove: there was one
	value    string // get
	revision int64  // get: of the value; else of the write
	at       int64  // get: revision whose state it is
	also     *answer
}

// state is one key. Revision -1 is one that nobody was told.
type state struct {
	value    string
	revision int64
}

// register is etcd's promise about one key: each call takes effect at once, at
// some moment between its beginning and its end, and revisions grow.
var register = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byKey := make(map[string][]porcupine.Operation)
		for _, op := range history {
			key := op.Input.(call).key
			byKey[key] = append(byKey[key], op)
		}
		parts := make([][]porcupine.Operation, 0, len(byKey))
		for _, part := range byKey {
			parts = append(parts, part)
		}
		return parts
	},
	Init: func() any { return state{} },
	Step: func(s, input, output any) (bool, any) {
		ok, next := step(s.(state), input.(call), output.(answer))
		return ok, next
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v: %+v", input, output) },
}

func step(s state, c call, a answer) (bool, state) {
	if c.kind == get {
		if !a.known {
			return true, s
		}
		return a.value == s.value && (s.revision == -1 || a.revision == s.revision), state{a.value, a.revision}
	}
	applies := c.kind == put || c.kind == swap && s.value == c.expect || c.kind == remove && s.value != ""
	if a.known && (a.done != applies || applies && a.revision <= s.revision) {
		return false, s
	}
	switch {
	case !applies:
		return true, s
	case c.kind == remove:
		return true, state{}
	case !a.known:
		return true, state{c.value, -1}
	default:
		return true, state{c.value, a.revision}
	}
}
