package lessor

// roster is a set of leases that can be walked in steps while it changes.
type roster struct {
	leases map[int64]*lease
	all    []*lease // in no order; lease.at is the place
}

func newRoster(size int) roster {
	return roster{leases: make(map[int64]*lease, size), all: make([]*lease, 0, size)}
}

// add puts a lease in whose id is not there, at the end.
func (r *roster) add(l *lease) {
	r.leases[l.id] = l
	l.at = len(r.all)
	r.all = append(r.all, l)
}

// remove takes a lease out that is there; the last one takes its place.
func (r *roster) remove(l *lease) {
	last := len(r.all) - 1
	moved := r.all[last]
	r.all[l.at], moved.at = moved, l.at
	r.all[last] = nil
	r.all = r.all[:last]
	delete(r.leases, l.id)
}
