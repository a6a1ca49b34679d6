package acceptance

import "github.com/quartet-kv/quartet/deploy/internal/harness"

// difference is a rule that some targets are known not to follow. Each is named
// for what the listed targets do, and is used by name in the test that meets it.
type difference struct {
	on  []harness.Kind
	why string
}

var (
	etcd34 = []harness.Kind{harness.Etcd34}
)

var (
	noRangeStream = difference{etcd34,
		"RangeStream is new in 3.7"}
	noHashAtCompactRevision = difference{etcd34,
		"3.4.23 refuses HashKV at the compact revision"}
	keysOnlyOmitsLease = difference{[]harness.Kind{harness.Etcd37},
		"3.7 omits the lease from a keys_only range that is not sorted by value, which is a regression (etcd#22209)"}
	unknownSortPanics = difference{etcd34,
		"an unknown sort order is taken for none, an unknown sort target ends the process"}
	deleteAtCompactRevisionLost = difference{etcd34,
		"before 3.4.34 a tombstone at the compact revision was dropped, and watchers from there missed the delete (etcd#18089, #19179)"}
	futureWatchGetsProgress = difference{etcd34,
		"before 3.4.38 a watch on a future revision was told of progress at once (etcd#20290)"}
	badRangeInTxnSplitsMembers = difference{etcd34,
		"members disagree on a range of a compacted or future revision inside a txn that writes: some apply it, and their revisions part for ever (etcd#18667)"}
	negativeStartIsTaken = difference{etcd34,
		"3.4 takes a negative start revision for none"}
	alarmWithoutHeader = difference{etcd34,
		"3.4 answers Alarm without a header"}
	progressWithoutWatchers = difference{etcd34,
		"3.4 answers a progress request on a stream that watches nothing"}
	progressAheadOfEvents = difference{etcd34,
		"before 3.4.25 a progress answer could run ahead of events (etcd#15220)"}
	oldJSONErrors = difference{etcd34,
		"until 3.5 errors in JSON had the form of grpc-gateway v1"}
)

// has reports whether d is known of tg.
func (tg *target) has(d difference) bool {
	for _, k := range d.on {
		if k == tg.Kind() {
			return true
		}
	}
	return false
}
