package consensusd

import "github.com/quartet-kv/quartet/services/datadir"

// DirLayout describes the files in the data directory of consensusd.
func DirLayout() datadir.Layout {
	return datadir.Layout{
		State: []string{"????????????????.seg", begunFile, epochFile},
		// SYNCED and a renamed BEGUN remain when an operator follows adviceOnNoLog.
		Scratch: []string{"LOCK", "SYNCED", "????????????????.seg.tmp", begunFile + "?*"},
	}
}
