package consensusd

import "github.com/quartet-kv/quartet/services/datadir"

// DirLayout describes the files in the data directory of consensusd.
func DirLayout() datadir.Layout {
	return datadir.Layout{
		State:   []string{"????????????????.seg", begunFile, epochFile},
		Scratch: []string{"LOCK", "????????????????.seg.tmp", begunFile + ".new"},
	}
}
