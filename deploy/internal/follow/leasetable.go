package follow

import (
	"maps"
	"slices"
)

// leaseTable tracks the leases that the caller of Stream holds. A lease leaves the table when its
// end is reported.
type leaseTable struct {
	held map[int64]heldLease
	// found has the leases that a list has found and that the next batch reports.
	found []Lease
	// endings has the ends that wait for the stream to reach their revision, in the order of revisions.
	endings []ending
}

type heldLease struct {
	// reported is true if a batch has had the lease's TTL.
	reported bool
	// named is the last revision with an event that named the lease.
	named int64
	// endedBy is a revision at which the lease no longer existed, or 0.
	endedBy int64
}

type ending struct {
	revision int64
	ids      []int64
}

func newLeaseTable(known []int64) leaseTable {
	t := leaseTable{held: make(map[int64]heldLease, len(known))}
	for _, id := range known {
		t.held[id] = heldLease{}
	}
	return t
}

// ids returns the leases that are not known to have ended.
func (t *leaseTable) ids() []int64 {
	return slices.DeleteFunc(slices.Collect(maps.Keys(t.held)), func(id int64) bool { return t.held[id].endedBy != 0 })
}

// merge records the result of a list for later batches.
func (t *leaseTable) merge(s sweep) {
	t.found = append(t.found, s.found...)
	for _, id := range s.ended {
		if lease, ok := t.held[id]; ok {
			lease.endedBy = s.revision
			t.held[id] = lease
		}
	}
	if len(s.ended) > 0 {
		t.endings = append(t.endings, ending{revision: s.revision, ids: s.ended})
	}
}

// unreported returns the leases that the revisions name and whose TTL has to be looked up.
func (t *leaseTable) unreported(revisions []Revision) (ids []int64) {
	for _, revision := range revisions {
		for _, event := range revision.Events {
			id := event.Kv.Lease
			if id == 0 {
				continue
			}
			// An event after the end of a lease means that a client has granted the same ID again.
			if lease := t.held[id]; !lease.reported || lease.endedBy != 0 && revision.Number > lease.endedBy {
				ids = append(ids, id)
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// advance returns the lease changes of a batch that ends at position. lookedUp has those of the
// unreported leases that exist.
func (t *leaseTable) advance(revisions []Revision, lookedUp []Lease, position int64) (granted []Lease, revoked []int64) {
	for _, lease := range slices.Concat(lookedUp, t.found) {
		if held := t.held[lease.ID]; !held.reported || held.endedBy != 0 {
			t.held[lease.ID] = heldLease{reported: true, named: held.named}
			granted = append(granted, lease)
		}
	}
	t.found = nil
	for _, revision := range revisions {
		for _, event := range revision.Events {
			if lease, ok := t.held[event.Kv.Lease]; ok {
				lease.named = revision.Number
				t.held[event.Kv.Lease] = lease
			}
		}
	}
	for len(t.endings) > 0 && t.endings[0].revision <= position {
		end := t.endings[0]
		t.endings = slices.Delete(t.endings, 0, 1)
		for _, id := range end.ids {
			switch lease := t.held[id]; {
			case lease.endedBy != end.revision: // The ID has been granted again, and was reported.
			case lease.named > end.revision: // The ID has been granted again, and the next list decides.
				t.held[id] = heldLease{named: lease.named}
			default:
				delete(t.held, id)
				revoked = append(revoked, id)
			}
		}
	}
	return granted, revoked
}
