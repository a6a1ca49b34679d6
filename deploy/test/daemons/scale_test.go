package daemons

import (
	"testing"
	"time"
)

// The operator scales from one gateway to three, replaces each of them, and returns to one, all under compaction.
func TestScalingTheGatewaysSpreadsWatchersAndCancelsNone(t *testing.T) {
	inFleet(t, 1, func(t *testing.T, f *fleet) {
		const clients = 60
		f.add()
		f.watchers(clients, "quiet", "busy")
		f.churn()
		f.add()
		f.add()
		time.Sleep(spreadWithin)
		for _, g := range f.behind() {
			if n := g.open(t, "Watch"); n > clients*45/100 {
				t.Errorf("one of three gateways has %d of %d streams", n, clients)
			}
		}
		removeOldest := func() {
			gateways := f.behind()
			f.balance(gateways[1:]...)
			gateways[0].stop()
			time.Sleep(connectionAge / 2)
		}
		for range 3 {
			removeOldest()
			f.add()
		}
		removeOldest()
		removeOldest()
		f.checkDelivery()
	})
}
