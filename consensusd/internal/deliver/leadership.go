package deliver

import (
	"encoding/binary"

	"go.etcd.io/raft/v3/raftpb"
)

// The ID of a leadership is written to the log as a logpb.Batch whose only field is leadership.
const (
	leadershipTag   = 6<<3 | 1 // field 6, of the type fixed64
	leadershipBytes = 9
)

// LeadershipPayload returns the content of the entry that holds the ID of a leadership.
func LeadershipPayload(id uint64) []byte {
	return binary.LittleEndian.AppendUint64([]byte{leadershipTag}, id)
}

// LeadershipIn returns the ID of a leadership, or 0 for any other entry.
func LeadershipIn(e *raftpb.Entry) uint64 {
	if len(e.Data) != leadershipBytes || e.Data[0] != leadershipTag || e.GetType() != raftpb.EntryNormal {
		return 0
	}
	return binary.LittleEndian.Uint64(e.Data[1:])
}
