package admission

import (
	"testing"

	"pgregory.net/rapid"
)

func enter(t *testing.T, q *Queue, user, connection string) *Ticket {
	t.Helper()
	ticket := q.Enter(Client{user, connection}, 1, 1)
	if ticket.Excess() {
		t.Fatal("the request is in excess")
	}
	return ticket
}

func TestTurnsGoByUserThenByConnection(t *testing.T) {
	q := New(Limits{Shared: 1, WaitingBytesMax: 100})
	var tickets []*Ticket
	for _, name := range []string{"a1", "a1", "a1", "a2", "a2", "b1", "b1"} {
		tickets = append(tickets, enter(t, q, name[:1], name))
	}
	for _, next := range []int{0, 1, 5, 3, 6, 2, 4} {
		if tickets[next].pool == nil || q.shared != 1 {
			t.Fatalf("request %d is not the only one in flight", next)
		}
		tickets[next].Release()
	}
}

func TestLimitsHitOnlyTheHeavyConnection(t *testing.T) {
	q := New(Limits{Shared: 1, Reserved: 2, Light: 1, WaitingBytesMax: 10})
	for range 1 + 5 {
		enter(t, q, "", "heavy")
	}
	if !q.Enter(Client{"", "heavy"}, 1, 1).Excess() {
		t.Error("a request beyond half of the waiting bytes is not in excess")
	}
	if first, second := enter(t, q, "", "light"), enter(t, q, "", "light"); first.Queued() || !second.Queued() {
		t.Error("want the light connection's first request admitted and its second queued")
	}
}

func TestFullQueueHasRoomForAnotherConnection(t *testing.T) {
	q := New(Limits{Shared: 1, WaitingBytesMax: 10, WaitingBytesMin: 1})
	enter(t, q, "", "heavy")
	q.Enter(Client{"", "heavy"}, 1, 10)
	enter(t, q, "", "light")
}

func TestReleasesInAnyOrderEmptyTheQueue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		q := New(Limits{Shared: 4, Reserved: 2, Light: 1, WaitingBytesMax: 8})
		name := rapid.SampledFrom([]string{"a", "b"})
		var tickets []*Ticket
		for range 40 {
			ticket := q.Enter(Client{name.Draw(t, "user"), name.Draw(t, "connection")}, rapid.Int64Range(1, 6).Draw(t, "cost"), 1)
			if ticket.Excess() {
				ticket.Release()
			}
			tickets = append(tickets, ticket)
			tickets[rapid.IntRange(0, len(tickets)-1).Draw(t, "released")].Release()
			if q.shared >= 4+6 || q.reserved > 2 || q.waitingBytes > 8 || q.shared < 4 && q.waitingBytes > 0 {
				t.Fatalf("%d shared, %d reserved, %d waiting", q.shared, q.reserved, q.waitingBytes)
			}
		}
		for _, ticket := range tickets {
			ticket.Release()
		}
		if q.shared|q.reserved|q.waitingBytes != 0 || len(q.connections)+len(q.users)+q.turns.Len() != 0 {
			t.Fatalf("the queue is not empty: %+v", q)
		}
	})
}
