package clock

import "time"

// How long work rests between two parts; see Rest.
const (
	restMin   = 50 * time.Microsecond
	restLate  = 500 * time.Microsecond
	restShare = 10
	restMax   = 50 * time.Millisecond
)

// Rest lets others have the cores, between two parts of long work that nobody waits for. It
// sleeps, and if it is woken late, somebody else was waiting for a core too: then it stays
// away for much longer, up to 50 ms. Work that has the machine for itself loses a tenth of a
// millisecond.
func Rest() {
	began := time.Now()
	nap(restMin)
	if late := time.Since(began) - restMin; late > restLate {
		time.Sleep(min(restShare*late, restMax))
	}
}
