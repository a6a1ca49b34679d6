package apply

import (
	"errors"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

// firstKeys is a source that has the first key of each range. Its reads end with err.
type firstKeys struct {
	kv.Source
	err error
}

func (s firstKeys) Ascend(lo, _ []byte, _ int, each func(*keyspace.Item) bool) error {
	each(&keyspace.Item{Key: lo, Version: 1})
	return s.err
}

func TestEndedWalkDoesNotContinueBehindASweep(t *testing.T) {
	for _, failure := range []error{nil, errors.New("the read failed")} {
		s := overlaid{overlay: &overlay{}, base: firstKeys{err: failure}, over: []change{{sweep: &sweep{span: kv.Span{Lo: "b", Hi: "c"}}}}}
		keys := ""
		err := s.Ascend([]byte("a"), nil, 0, func(it *keyspace.Item) bool {
			keys += string(it.Key)
			return failure != nil // without a failure, the caller ends the walk
		})
		if !errors.Is(err, failure) || keys != "a" {
			t.Errorf("got the keys %q and %v, want only a and %v", keys, err, failure)
		}
	}
}
