package lessor

import (
	"flag"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// A whole cluster of machines, run by a seed:
//
//	go test ./leased/internal/lessor -run TestSimulation -lessor.seed=N

// simulation is a world in which everything goes wrong: members that sleep or are
// cut off, stores that lag, feeds that end, leaders that change, messages that are
// late or lost, commands in doubt. Clients keep some leases, and note what they
// were told.
type simulation struct {
	*world
	seed uint64
	r    *rand.Rand
	calm bool
	rare int // how much rarer faults are

	clients map[int64]*client // of every lease
	ended   map[int64]bool    // by expiry, since it was last granted
	revoked map[int64]time.Duration
	sent    map[*Request]time.Duration
	// excused is how much longer than its time a lease may have lived by now,
	// for changes of the primary and for want of one.
	excused time.Duration

	renewed, expired, claims, checkpoints int
}

// client is what one knows of its lease.
type client struct {
	keeps   bool          // it renews
	until   time.Duration // no expiry before: it was told so
	touched time.Duration // when anything could have prolonged it
	excused time.Duration // as of then
}

const (
	simulationLength = 3 * time.Minute
	// lateMax is how late a lease may end: its last renewal may have been held
	// (holdMax), one command may be on its way already (5 s in this world), and its own
	// (3 s) may be proposed twice.
	lateMax = holdMax + 12*time.Second
)

func newSimulation(t *testing.T, seed uint64) *simulation {
	c := testConfig()
	c.CheckpointInterval = time.Second
	s := &simulation{
		world: newWorld(t, c), seed: seed, r: rand.New(rand.NewPCG(seed, 1)), rare: 1 + int(seed%4)*3,
		clients: make(map[int64]*client), ended: make(map[int64]bool),
		revoked: make(map[int64]time.Duration), sent: make(map[*Request]time.Duration),
	}
	s.delay, s.previews = s.within, seed%3 != 0
	s.lost = func() bool { return s.chance(10) }
	s.onExpire, s.onCommit, s.onAnswer = s.expire, s.committed, s.answered
	return s
}

func (s *simulation) chance(oneIn int) bool { return !s.calm && s.r.IntN(oneIn) == 0 }

// within is a delay, often short.
func (s *simulation) within(most time.Duration) time.Duration {
	if s.calm || s.r.IntN(3) > 0 {
		most /= 20
	}
	return time.Duration(s.r.Int64N(int64(most) + 1))
}

func (s *simulation) fatalf(format string, args ...any) {
	s.t.Helper()
	s.t.Fatalf("seed %d at %v: "+format, append([]any{s.seed, s.now}, args...)...)
}

func (s *simulation) expire(l *storepb.LeaseChange) {
	if c := s.clients[l.Id]; s.now < c.until {
		s.fatalf("lease %d expires, its client was told that it lives until %v", l.Id, c.until)
	}
	s.ended[l.Id] = true
	s.expired++
}

func (s *simulation) committed(p propose, err error) {
	switch {
	case err != nil:
	case p.kind == logpb.Command_LESSOR_CLAIM:
		s.claims++
		// The next primary counts from the last checkpoint, in whole seconds.
		s.excused += s.nodes[0].cfg.Grace + s.nodes[0].cfg.CheckpointInterval + time.Second
	case p.kind == logpb.Command_LEASE_CHECKPOINT:
		s.checkpoints++
	}
}

// answered: from now on a client counts the full time.
func (s *simulation) answered(a answer) {
	for i, ttl := range a.result.TTLs {
		if ttl == 0 {
			continue
		}
		s.renewed++
		id := a.request.IDs[i]
		if s.ended[id] {
			s.fatalf("lease %d is renewed, and it has expired", id)
		}
		if s.leases[id] != nil {
			s.clients[id].until = max(s.clients[id].until, s.now+seconds(ttl))
			s.touch(id)
		} else if s.sent[a.request] > s.revoked[id] {
			s.fatalf("lease %d is renewed, and it was revoked before that was asked", id)
		}
	}
}

func (s *simulation) touch(id int64) {
	if c := s.clients[id]; c != nil {
		c.touched, c.excused = s.now, s.excused
	}
}

// disturb lets something happen in the cluster.
func (s *simulation) disturb() {
	if id := s.r.Int64N(30); s.chance(3) && s.leases[id] == nil {
		ttl := 2 + s.r.Int64N(6)
		if s.chance(5) {
			ttl = 50
		}
		s.grant(id, ttl)
		s.clients[id], s.ended[id] = &client{keeps: s.chance(2), until: s.now + seconds(ttl)}, false
		s.touch(id)
	}
	if ids := s.ids(); s.chance(200) && len(ids) > 0 {
		id := ids[s.r.IntN(len(ids))]
		s.revoke(id)
		s.revoked[id] = s.now
	}
	if s.chance(200 * s.rare) {
		s.leader = 0
		s.later(s.within(8*time.Second), func() { s.term++; s.leader = 1 + s.r.Uint64N(3) })
	}
	for _, n := range s.nodes {
		s.during(150, &n.asleep)
		s.during(100, &n.slow)
		s.during(300, &n.cut)
		if s.chance(300 * s.rare) {
			n.inbox = append(n.inbox, (*machine).onFeedLost)
			s.later(s.within(4*time.Second), func() { s.reopen(n) })
		}
	}
}

// during sets a fault sometimes, for some time.
func (s *simulation) during(oneIn int, fault *bool) {
	if !*fault && s.chance(oneIn*s.rare) {
		*fault = true
		s.later(s.within(20*time.Second), func() { *fault = false })
	}
}

// renewals: clients try any lessor, and their messages may be lost.
func (s *simulation) renewals() {
	for _, id := range s.ids() {
		c := s.clients[id]
		if c.keeps = c.keeps && !s.chance(100); c.keeps && s.chance(10) && !s.lost() {
			other := s.r.Int64N(30)
			s.touch(id)
			s.touch(other)
			s.sent[s.renew(s.nodes[s.r.IntN(3)], id, other)] = s.now
		}
	}
}

func (s *simulation) step() {
	s.disturb()
	s.renewals()
	s.world.step()
	if !s.healthy() {
		s.excused += worldStep
	}
	for _, id := range s.ids() {
		c := s.clients[id]
		if late := s.now - c.touched - seconds(s.leases[id].Ttl) - (s.excused - c.excused); late > lateMax {
			s.fatalf("lease %d lives %v too long", id, late)
		}
	}
}

// healthy tells whether somebody can expire leases.
func (s *simulation) healthy() bool {
	for _, n := range s.nodes {
		if n.primary && n.mine == s.claim && s.leads(n) && n.feed.attached && !n.asleep && !n.slow {
			return true
		}
	}
	return false
}

// settle: when nothing goes wrong any more and nobody renews, every lease ends.
func (s *simulation) settle() {
	s.calm = true
	for began := s.now; len(s.leases) > 0; s.step() {
		if s.leader == 0 && len(s.events) == 0 {
			s.leader, s.term = 1, s.term+1
		}
		if s.now-began > 2*time.Minute {
			s.fatalf("%d leases live on, claim %d of member %d", len(s.leases), s.claim, s.owner)
		}
	}
}

func TestSimulationKeepsEveryPromise(t *testing.T) {
	first, count := uint64(1), uint64(100)
	if *seedFlag != 0 {
		first, count = *seedFlag, 1
	}
	var renewed, expired, claims, checkpoints int
	for seed := first; seed < first+count; seed++ {
		s := newSimulation(t, seed)
		for s.now < simulationLength {
			s.step()
		}
		s.settle()
		renewed, expired, claims = renewed+s.renewed, expired+s.expired, claims+s.claims
		checkpoints += s.checkpoints
	}
	t.Logf("%d renewals, %d expiries, %d claims, %d checkpoints", renewed, expired, claims, checkpoints)
	if n := int(count); renewed < 100*n || expired < 3*n || claims < 3*n || checkpoints < 10*n {
		t.Fatalf("too quiet to show anything: %d renewals, %d expiries, %d claims, %d checkpoints", renewed, expired, claims, checkpoints)
	}
}

var seedFlag = flag.Uint64("lessor.seed", 0, "run the simulation with this seed only")
