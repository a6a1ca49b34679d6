package lessor

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// TestScenarios plays testdata/scenarios: each rule of leases as a story, in a
// cluster of three whose clock stands still between two lines. What happened comes
// first, then what every lessor thinks. Run with -rewrite to write down what happens
// now, and read what changed.
//
//	cluster [checkpoints=1m]   a new cluster, led by the first member
//	pass d=10s                 time passes
//	lead m=N                   a new term; 0 is nobody
//	sleep|wake m=N             as SIGSTOP and SIGCONT; the clock runs on
//	cut|heal m=N               nothing reaches it or leaves it
//	slow|fast m=N              its store stands still, for want of a disk
//	restart m=N                the lessor starts anew
//	hold|release               lessors' commands wait on their way into the log
//	grant id=N ttl=SECONDS [n=N]
//	revoke id=N
//	renew id=N m=N             asks a lessor, and waits for a second
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenarios", func(t *testing.T, path string) {
		s := &scenario{t: t}
		datadriven.RunTest(t, path, s.run)
	})
}

type scenario struct {
	t *testing.T
	*world
	touched map[int64]time.Duration // when each lease was granted or renewed
	said    []string
	answers int
	ended   []string // leases of one command
}

func (s *scenario) run(t *testing.T, d *datadriven.TestData) string {
	s.said = nil
	switch d.Cmd {
	case "cluster":
		s.open(t, d)
	case "pass":
		var text string
		d.ScanArgs(t, "d", &text)
		length, err := time.ParseDuration(text)
		if err != nil {
			d.Fatalf(t, "%v", err)
		}
		s.pass(length)
	case "hold", "release":
		s.held = d.Cmd == "hold"
	case "grant", "revoke", "renew":
		s.client(t, d)
	default:
		s.fault(t, d)
	}
	if d.Cmd != "pass" && d.Cmd != "renew" {
		s.pass(6 * worldStep) // what can be done at once is
	}
	return s.show()
}

func (s *scenario) open(t *testing.T, d *datadriven.TestData) {
	c := testConfig()
	c.SilenceMax = time.Second
	if d.HasArg("checkpoints") {
		var text string
		d.ScanArgs(t, "checkpoints", &text)
		var err error
		if c.CheckpointInterval, err = time.ParseDuration(text); err != nil {
			d.Fatalf(t, "%v", err)
		}
	}
	s.world, s.touched = newWorld(t, c), make(map[int64]time.Duration)
	s.onExpire = func(l *storepb.LeaseChange) {
		s.ended = append(s.ended, fmt.Sprintf("%d after %.1fs", l.Id, (s.now-s.touched[l.Id]).Seconds()))
	}
	s.onCommit = s.committed
	s.onAnswer = s.answered
}

func (s *scenario) pass(d time.Duration) {
	for end := s.now + d; s.now < end; {
		s.step()
	}
}

func (s *scenario) client(t *testing.T, d *datadriven.TestData) {
	var id, ttl int64
	d.ScanArgs(t, "id", &id)
	switch d.Cmd {
	case "grant":
		n := int64(1)
		d.ScanArgs(t, "ttl", &ttl)
		d.MaybeScanArgs(t, "n", &n)
		for last := id + n; id < last; id++ {
			s.grant(id, ttl)
			s.touched[id] = s.now
		}
	case "revoke":
		s.revoke(id)
	case "renew":
		var m int
		d.ScanArgs(t, "m", &m)
		answers := s.answers
		s.renew(s.nodes[m-1], id)
		for end := s.now + time.Second; s.now < end && s.answers == answers; {
			s.step()
		}
		if s.answers == answers {
			s.say("no answer yet")
		}
	}
}

func (s *scenario) fault(t *testing.T, d *datadriven.TestData) {
	var m uint64
	d.ScanArgs(t, "m", &m)
	if d.Cmd == "lead" {
		s.leader = m
		s.term++
		return
	}
	n := s.nodes[m-1]
	switch d.Cmd {
	case "sleep":
		n.asleep = true
	case "wake": // to its clock first, and then to what came meanwhile
		came := n.inbox
		n.asleep, n.inbox = false, nil
		s.world.pass(n)
		n.inbox = append(came, n.inbox...)
	case "restart":
		s.restart(n)
	case "cut", "heal":
		n.cut = d.Cmd == "cut"
	case "slow", "fast":
		n.slow = d.Cmd == "slow"
	default:
		d.Fatalf(t, "unknown command")
	}
}

func (s *scenario) say(format string, args ...any) {
	s.said = append(s.said, fmt.Sprintf(format, args...))
}

func (s *scenario) committed(p propose, err error) {
	switch body := p.body.(type) {
	case *logpb.LeaseExpire:
		if err != nil {
			s.say("an expiry of %d is refused: %s", body.Leases[0].Id, errs.Text(err))
			return
		}
		switch n := len(s.ended); {
		case n == 0:
			s.say("an expiry of %d comes too late", body.Leases[0].Id)
		case n > 4:
			s.say("%d expire in one command: %s to %s", n, s.ended[0], s.ended[n-1])
		default:
			s.say("expires: %s", strings.Join(s.ended, ", "))
		}
		s.ended = nil
	case *logpb.LeaseCheckpoint:
		var left []string
		for _, l := range body.Leases {
			left = append(left, fmt.Sprintf("%d has %ds", l.Lease.Id, l.Seconds))
		}
		s.say("written down: %s", strings.Join(left, ", "))
	}
}

func (s *scenario) answered(a answer) {
	id := a.request.IDs[0]
	s.answers++
	if a.result.Err != nil {
		s.say("renewal of %d: %s", id, errs.Text(a.result.Err))
		return
	}
	if a.result.TTLs[0] > 0 {
		s.touched[id] = s.now
	}
	s.say("renewal of %d: ttl %d", id, a.result.TTLs[0])
}

// show is what happened, and what each lessor thinks.
func (s *scenario) show() string {
	var b strings.Builder
	for _, line := range s.said {
		fmt.Fprintln(&b, line)
	}
	for _, n := range s.nodes {
		fmt.Fprintf(&b, "%d: %s\n", n.self, n.think())
	}
	return b.String()
}

func (n *node) think() string {
	text := "not primary"
	if n.primary {
		text = "primary, " + n.times()
	}
	switch {
	case n.asleep:
		text += ", asleep"
	case n.cut:
		text += ", cut off"
	case n.slow:
		text += ", its store stands still"
	}
	return text
}

func (n *node) times() string {
	if len(n.leases) > 4 {
		return fmt.Sprintf("%d leases", len(n.leases))
	}
	var all []string
	for id := range n.leases {
		left, _ := n.left(id)
		all = append(all, fmt.Sprintf("%d has %.1fs", id, left.Seconds()))
	}
	if slices.Sort(all); len(all) == 0 {
		return "no leases"
	}
	return strings.Join(all, ", ")
}
