package follow

import "time"

const (
	// batchBytes and batchRevisions end a batch. The revision that crosses batchBytes is still included.
	batchBytes     = 4 << 20
	batchRevisions = 4096
	// readAheadBytes and readAheadResponses bound the responses that wait while the handler runs.
	readAheadBytes     = 4 << 20
	readAheadResponses = 1024
	// windowBytes is the HTTP/2 flow control window. A fixed window also turns off the pings with
	// which gRPC estimates the bandwidth, and which the source would have to answer for most events.
	windowBytes = 4 << 20
	// lookupsMax is the number of concurrent lease lookups of one batch or one list.
	lookupsMax = 16
	// callAttempts lets clientv3 renew an expired token and repeat the call.
	callAttempts = 3
	// regressionChecks is how often a lower term or revision must be read to count as a different history.
	regressionChecks = 3
)

// limits are the bounds that tests lower.
type limits struct {
	// responseBytes is the largest watch response that is accepted without fragments.
	responseBytes int
	// call bounds a short call, and the creation of a connection or a watch.
	call time.Duration
	// bulk bounds a list of all leases, and the wait for each part of a snapshot.
	bulk time.Duration
	// poll is the interval between reads of the source's revision, and so between batches.
	poll time.Duration
	// sweep is the interval between lists of the leases.
	sweep time.Duration
	// retry is the pause after every endpoint has failed, and between checks of a regression.
	retry time.Duration
	// warn is the minimum interval between warnings about an unreachable source.
	warn time.Duration
	// stall is how long a watch may be silent while the source is ahead. stallPerRevision is added
	// for each missing revision, because etcd reads all of them before each response. Each stall
	// doubles the limit, up to stallMax, because etcd can need minutes to fragment a huge revision.
	stall, stallPerRevision, stallMax time.Duration
}

var defaultLimits = limits{
	responseBytes:    128 << 20,
	call:             5 * time.Second,
	bulk:             time.Minute,
	poll:             900 * time.Millisecond,
	sweep:            10 * time.Second,
	retry:            250 * time.Millisecond,
	warn:             30 * time.Second,
	stall:            5 * time.Second,
	stallPerRevision: 50 * time.Microsecond,
	stallMax:         10 * time.Minute,
}
