package store

import (
	"testing"

	"github.com/quartet-kv/quartet/proto/storepb"
)

// A store checks no permission for a read without an auth revision.
func TestEachReadCarriesItsCaller(t *testing.T) {
	var sent *storepb.ReadRequest
	l := usedLink(t, 1, func(l *link, b *storepb.ReadBatch) {
		sent = b.Reads[0]
		l.respond(b)
	})
	for _, read := range []*storepb.ReadRequest{{User: "root", AuthRevision: 5}, {AuthRevision: 1}} {
		_, err := l.ask(t.Context(), read, Floor{})
		if err != nil || sent.GetUser() != read.User || sent.GetAuthRevision() != read.AuthRevision {
			t.Errorf("%v is sent as %v; %v", read, sent, err)
		}
	}
}
