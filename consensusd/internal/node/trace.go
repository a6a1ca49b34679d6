package node

import (
	"time"

	"github.com/quartet-kv/quartet/services/lib/trace"
)

// traced are requests that are followed, from when they were proposed to when they were
// handed over.
type traced struct {
	marks [][]byte
	began time.Time
	index uint64 // at or behind theirs; 0 until it is known
}

// tracesMax bounds those that are followed at a time; more go unreported.
const tracesMax = 1024

func (n *Node) follow(marks [][]byte) {
	if len(marks) > 0 && len(n.traces) < tracesMax {
		n.traces = append(n.traces, traced{marks: marks, began: time.Now()})
	}
}

// ordered reports those that were handed over.
func (n *Node) ordered() {
	for len(n.traces) > 0 && n.traces[0].index != 0 && n.traces[0].index <= n.delivered {
		for _, mark := range n.traces[0].marks {
			trace.Part(mark, "consensusd", "order", n.traces[0].began)
		}
		n.traces = n.traces[1:]
	}
}

// appended says where those stand in the log that were proposed before.
func (n *Node) appended() {
	for i := range n.traces {
		if n.traces[i].index == 0 {
			n.traces[i].index = n.last
		}
	}
}
