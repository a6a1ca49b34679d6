package allinone

import (
	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/services/datadir"
	"github.com/quartet-kv/quartet/stored"
)

// MemberDirLayout describes the data directory of one member.
func MemberDirLayout() datadir.Layout {
	return datadir.Layout{
		Scratch: []string{"fixtures"}, // the certificates of --auto-tls and --peer-auto-tls
		Subdirs: map[string]datadir.Layout{"consensus": consensusd.DirLayout(), "store": stored.DirLayout()},
	}
}
