package etcdimport

import (
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/proto/importpb"
)

func TestResultMustCoverTheCommittedEntry(t *testing.T) {
	commit := etcddir.Position{Term: 3, Index: 20}
	for name, c := range map[string]struct {
		result *importpb.Result
		covers bool
	}{
		"ends with the entry":                 {&importpb.Result{Term: 3, LastTerm: 3, LastIndex: 20}, true},
		"ends in a later term":                {&importpb.Result{Term: 4, LastTerm: 4, LastIndex: 25}, true},
		"shorter":                             {&importpb.Result{Term: 3, LastTerm: 3, LastIndex: 19}, false},
		"longer, but of an earlier term":      {&importpb.Result{Term: 9, LastTerm: 2, LastIndex: 25}, false},
		"release 0.2.0":                       {&importpb.Result{Term: 3, LastIndex: 20}, true},
		"release 0.2.0, with an earlier term": {&importpb.Result{Term: 2, LastIndex: 25}, false},
	} {
		if err := coversCommit(c.result, commit); (err == nil) != c.covers {
			t.Errorf("%s: %v", name, err)
		}
	}
}
