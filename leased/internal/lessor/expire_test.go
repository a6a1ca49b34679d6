package lessor

import (
	"slices"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

func TestExpireV2IsProposedOnlyForManyLeasesAndIfAllMembersSupportIt(t *testing.T) {
	for _, c := range []struct {
		leases    int64
		supported bool
		want      logpb.Command_Kind
	}{
		{expireLeasesMin, true, logpb.Command_LEASE_EXPIRE_V2},
		{expireLeasesMin, false, logpb.Command_LEASE_EXPIRE},
		{expireV2LeasesMin, true, logpb.Command_LEASE_EXPIRE_V2},
		{expireV2LeasesMin - 1, true, logpb.Command_LEASE_EXPIRE},
	} {
		m := newMachine(testConfig(), testMetrics())
		m.feed.attached, m.primary = true, true
		m.view, m.mine = view{led: true, expireV2: c.supported}, 1
		for id := range c.leases {
			m.onChange(granted(id+1, 2))
		}
		var proposed []logpb.Command_Kind
		for end := m.real + time.Minute; len(proposed) == 0 && m.real < end; m.advance(m.real + tick) {
			m.maybeExpire()
			for _, e := range m.take() {
				proposed = append(proposed, e.(propose).kind)
			}
		}
		if !slices.Equal(slices.Compact(proposed), []logpb.Command_Kind{c.want}) {
			t.Errorf("%+v: proposed %v", c, proposed)
		}
	}
}

func TestLeasesShareCommandsOnlyInMassExpiry(t *testing.T) {
	m := newMachine(testConfig(), testMetrics())
	m.feed.attached, m.view.led, m.primary, m.mine = true, true, true, 1
	for _, c := range []struct {
		leases int64
		want   []int // leases in each command
	}{
		{expireLeasesMin - 1, slices.Repeat([]int{1}, expireLeasesMin-1)},
		{expireLeasesMin + 10, []int{expireLeasesMin, 10}},
		{2, []int{1, 1}},
	} {
		for id := range c.leases {
			m.onChange(granted(id+1, 2))
		}
		var sizes []int
		for end := m.real + time.Minute; len(m.leases) > 0 && m.real < end; m.advance(m.real + tick) {
			m.maybeExpire()
			for _, e := range m.take() {
				named := e.(propose).body.(*logpb.LeaseExpire).Leases
				sizes = append(sizes, len(named))
				for _, l := range named {
					m.onChange(&storepb.LeaseChange{Op: storepb.LeaseChange_REVOKED, Id: l.Id})
				}
				e.(propose).done(m, 1, nil)
			}
		}
		if !slices.Equal(sizes, c.want) {
			t.Errorf("%d leases expired in commands of %v, want %v", c.leases, sizes, c.want)
		}
	}
}
