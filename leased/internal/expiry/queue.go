// Package expiry is a priority queue of items by deadline.
//
// The queue is optimized for deadlines that are postponed far more often than they are reached. Postponing
// an item only writes its new deadline. The heap is ordered by the deadline that each item had when it was
// placed, which is never later than its current deadline. When a postponed item reaches the top, it is
// moved down once for all its postponements. The total cost is at most that of an ordinary heap, and none
// of it is paid during a renewal.
//
// A Queue is not safe for concurrent use.
package expiry

import (
	"time"
)

// Item is what a Queue holds, embedded in or pointed to by what it stands for.
// The zero Item is in no queue.
type Item[V any] struct {
	Value V

	due time.Duration
	at  int // position in the heap + 1; 0 is none
}

// Due is when the item is due; meaningless while it is in no queue.
func (it *Item[V]) Due() time.Duration { return it.due }

// Queued tells whether the item is in a queue.
func (it *Item[V]) Queued() bool { return it.at > 0 }

// Queue orders items by due time. The zero Queue is empty and ready.
type Queue[V any] struct {
	heap []node[V]
}

// node has what the heap is ordered by, so that comparing fetches no item from memory.
type node[V any] struct {
	placed time.Duration // where the heap believes the item to be due
	item   *Item[V]
}

// Len is the number of items.
func (q *Queue[V]) Len() int { return len(q.heap) }

// Set makes the item due at a time, putting it into the queue if it is in none.
// To postpone costs O(1), all else O(log n). Two calls of one item must be on
// the same queue, unless it was removed between them.
func (q *Queue[V]) Set(it *Item[V], due time.Duration) {
	sooner := due < it.due
	it.due = due
	switch n := (node[V]{due, it}); {
	case it.at == 0:
		q.heap = append(q.heap, n)
		q.up(n, len(q.heap))
	case sooner && due < q.heap[it.at-1].placed:
		q.up(n, it.at)
	}
}

// Remove takes the item out; one that is in no queue is left alone.
func (q *Queue[V]) Remove(it *Item[V]) {
	if it.at == 0 {
		return
	}
	last := q.heap[len(q.heap)-1]
	q.heap[len(q.heap)-1] = node[V]{}
	q.heap = q.heap[:len(q.heap)-1]
	switch {
	case last.item == it:
	case last.placed < q.heap[it.at-1].placed:
		q.up(last, it.at)
	default:
		q.down(last, it.at)
	}
	it.at = 0
}

// Pop takes the first item out if it is due at now, else it returns nil.
func (q *Queue[V]) Pop(now time.Duration) *Item[V] {
	for len(q.heap) > 0 && q.heap[0].placed <= now {
		first := q.heap[0].item
		if first.due == q.heap[0].placed {
			q.Remove(first)
			return first
		}
		q.down(node[V]{first.due, first}, 1)
	}
	return nil
}

// Overdue calls each, in no order, with the time of every item that is due at now, and with an
// earlier one of those that were postponed from before now. It costs O(1) for each call.
func (q *Queue[V]) Overdue(now time.Duration, each func(due time.Duration)) { q.overdue(1, now, each) }

func (q *Queue[V]) overdue(at int, now time.Duration, each func(time.Duration)) {
	for ; at <= len(q.heap) && q.heap[at-1].placed <= now; at = 2*at + 1 {
		each(q.heap[at-1].placed)
		q.overdue(2*at, now, each)
	}
}

func (q *Queue[V]) put(n node[V], at int) {
	q.heap[at-1] = n
	n.item.at = at
}

// up puts a node at a vacant position, or above it where no parent is later.
func (q *Queue[V]) up(n node[V], at int) {
	for ; at > 1 && q.heap[at/2-1].placed > n.placed; at /= 2 {
		q.put(q.heap[at/2-1], at)
	}
	q.put(n, at)
}

// down puts a node at a vacant position, or below it where no child is earlier.
func (q *Queue[V]) down(n node[V], at int) {
	for child := 2 * at; child <= len(q.heap); at, child = child, 2*child {
		if child < len(q.heap) && q.heap[child].placed < q.heap[child-1].placed {
			child++
		}
		if n.placed <= q.heap[child-1].placed {
			break
		}
		q.put(q.heap[child-1], at)
	}
	q.put(n, at)
}
