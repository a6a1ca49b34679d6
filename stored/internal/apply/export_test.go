package apply

// KnowFewLeases has the machine ask the engine for most leases.
func (m *Machine) KnowFewLeases() { m.leasesMax = 2 }

// HoldAtMost sets the memory beyond which deletes become sweeps.
func (m *Machine) HoldAtMost(bytes int) { m.heldMax = bytes }
