// Package fifo provides a first-in, first-out queue in a ring buffer.
package fifo

// firstCapacity must be a power of two, because indexes are wrapped with a mask.
const firstCapacity = 16

// Queue doubles its buffer when it is full, and frees it only in Clear. The caller must limit its length.
// The zero value is empty. A Queue is not safe for concurrent changes.
type Queue[T any] struct {
	ring    []T
	head, n int
}

// Len returns the number of elements.
func (q *Queue[T]) Len() int { return q.n }

// At returns the i-th oldest element, for 0 <= i < Len. The pointer is valid until the queue changes.
func (q *Queue[T]) At(i int) *T { return &q.ring[(q.head+i)&(len(q.ring)-1)] }

// Push appends v.
func (q *Queue[T]) Push(v T) {
	if q.n == len(q.ring) {
		ring := make([]T, max(firstCapacity, 2*q.n))
		copied := copy(ring, q.ring[q.head:])
		copy(ring[copied:], q.ring[:q.head])
		q.ring, q.head = ring, 0
	}
	*q.At(q.n) = v
	q.n++
}

// Pop removes and returns the oldest element. The queue must not be empty.
func (q *Queue[T]) Pop() T {
	var zero T
	v := q.ring[q.head]
	q.ring[q.head] = zero
	q.head = (q.head + 1) & (len(q.ring) - 1)
	q.n--
	return v
}

// Clear removes all elements.
func (q *Queue[T]) Clear() { *q = Queue[T]{} }
