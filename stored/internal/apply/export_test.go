package apply

import "github.com/quartet-kv/quartet/stored/internal/rowstore"

// ForgetLocations makes Load find the previous values through the index.
func (d Deferred) ForgetLocations() {
	for i := range d {
		d[i].previous = rowstore.Location{}
	}
}

// KnowFewLeases has the machine ask the engine for most leases.
func (m *Machine) KnowFewLeases() { m.leasesMax = 2 }

// HoldAtMost sets the memory beyond which deletes become sweeps.
func (m *Machine) HoldAtMost(bytes int) { m.heldMax = bytes }
