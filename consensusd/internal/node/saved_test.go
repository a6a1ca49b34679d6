package node

import (
	"testing"
)

// A membership change waits for this signal before it responds.
func TestSavedMetadataWakesItsWaiters(t *testing.T) {
	a := new(stepRecorder).appender(t)
	saved := *a.metaSaved.Load()
	err := a.do(chore{meta: &Meta{}})
	select {
	case <-saved:
	default:
		t.Errorf("no signal; %v", err)
	}
}
