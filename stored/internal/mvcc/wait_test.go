package mvcc

import (
	"testing"
	"testing/synctest"

	"github.com/quartet-kv/quartet/services/lib/logid"
)

func TestWaitNeedsThePositionAndTheRevision(t *testing.T) {
	at := logid.ID{Epoch: 2, Index: 40, Term: 5}
	for name, c := range map[string]struct {
		at          logid.ID
		revision    int64
		unconfirmed bool
		want        string
	}{
		"reached":                  {at: at, revision: 9, want: "returns"},
		"later index":              {at: logid.ID{Epoch: 2, Index: 41, Term: 5}, want: "waits"},
		"later term":               {at: logid.ID{Epoch: 2, Index: 40, Term: 6}, want: "waits"},
		"later epoch":              {at: logid.ID{Epoch: 3, Index: 40, Term: 5}, want: "waits"},
		"earlier epoch":            {at: logid.ID{Epoch: 1, Index: 40, Term: 5}, want: "fails"},
		"earlier term":             {at: logid.ID{Epoch: 2, Index: 40, Term: 4}, want: "fails"},
		"later revision":           {at: at, revision: 10, want: "waits"},
		"only a later revision":    {revision: 10, want: "waits"},
		"unconfirmed":              {at: at, unconfirmed: true, want: "waits"},
		"unconfirmed, no position": {unconfirmed: true, want: "returns"},
	} {
		synctest.Test(t, func(t *testing.T) {
			v := View{Lineage: logid.LineageAt(at), Unconfirmed: c.unconfirmed}
			v.Log = at
			v.Revision = 9
			s := New(nil, nil, v)
			ended := make(chan bool, 1)
			go func() {
				_, err := s.Wait(t.Context(), c.at, c.revision)
				ended <- err == nil
			}()
			synctest.Wait()
			got := "waits"
			if len(ended) > 0 {
				got = map[bool]string{true: "returns", false: "fails"}[<-ended]
			}
			if got != c.want || s.Reached(c.at, c.revision) != (c.want == "returns") {
				t.Errorf("%s: Wait %s and Reached is %t; want that Wait %s", name, got, s.Reached(c.at, c.revision), c.want)
			}
		})
	}
}
