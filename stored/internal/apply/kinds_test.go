package apply

import (
	"testing"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/version"
)

func TestEveryKindHasACompleteRow(t *testing.T) {
	for number, name := range logpb.Command_Kind_name {
		if kindOf(logpb.Command_Kind(number), uint64(version.Protocol())) == &unknownKind {
			t.Errorf("%s has no complete row in kinds, or needs a protocol that this build does not support", name)
		}
	}
}

func TestIncompleteRowIsUnknown(t *testing.T) {
	put := &kinds[logpb.Command_PUT]
	complete := *put
	defer func() { *put = complete }()
	for field, remove := range map[string]func(){
		"permit":  func() { put.permit = nil },
		"apply":   func() { put.apply = nil },
		"preview": func() { put.preview = nil },
	} {
		*put = complete
		remove()
		if kindOf(logpb.Command_PUT, 0) != &unknownKind {
			t.Errorf("a row without %s is used", field)
		}
	}
}
