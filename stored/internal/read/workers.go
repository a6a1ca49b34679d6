package read

import (
	"context"
	"sync"

	"github.com/quartet-kv/quartet/proto/storepb"
)

// workers evaluate the queued reads of one stream in parallel.
//
// A goroutine and a message for each read would add much to the cost of a get. Therefore only one worker is starting at a
// time, and a worker that leaves reads in the queue starts the next one. The new worker runs as soon as a core is idle
// or a worker waits for the disk. If neither happens, the running workers empty the queue and batch their results.
type workers struct {
	stream *stream

	mu struct {
		sync.Mutex
		// queue has the remaining reads of each batch. No element is empty, and each counts as a waiting batch.
		queue    [][]*storepb.ReadRequest
		count    int  // workers, including the one that is starting
		starting bool // a worker has not begun to run
		// cancels has an entry for each queued or running read that is not canceled. It is nil while the read is queued.
		cancels map[uint64]context.CancelFunc

		results     []*storepb.ReadResult // not sent yet
		resultBytes int
	}
}

// add queues reads of a waiting batch. The batch stops waiting when a worker takes its last read.
func (w *workers) add(reads []*storepb.ReadRequest) {
	w.mu.Lock()
	w.mu.queue = append(w.mu.queue, reads)
	for _, r := range reads {
		w.mu.cancels[r.Id] = nil
	}
	w.unlockAndGrow()
}

// cancel ends a queued or running read. It ignores any other ID.
func (w *workers) cancel(id uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if cancel := w.mu.cancels[id]; cancel != nil {
		cancel()
	}
	delete(w.mu.cancels, id)
}

// unlockAndGrow releases the lock, and starts a worker if queued reads need one.
func (w *workers) unlockAndGrow() {
	grow := len(w.mu.queue) > 0 && !w.mu.starting && w.mu.count < w.stream.server.workersMax
	if grow {
		w.mu.starting = true
		w.mu.count++
	}
	w.mu.Unlock()
	if grow {
		w.stream.goroutines.Go(w.work)
	}
}

// work is one worker. It ends when there is nothing to evaluate or to send.
func (w *workers) work() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.starting = false
	for len(w.mu.queue) > 0 || len(w.mu.results) > 0 {
		if w.mustSendLocked() {
			w.sendLocked()
		} else {
			w.evaluateLocked()
		}
	}
	w.mu.count--
}

// mustSendLocked reports whether a worker must send the results before it takes another read. That read may be slow,
// so results stay behind only if a starting worker is about to send them.
func (w *workers) mustSendLocked() bool {
	return len(w.mu.results) > 0 && (!w.mu.starting || len(w.mu.queue) == 0 || w.mu.resultBytes > resultsBytesMax)
}

// sendLocked sends the results. It releases the lock during the send.
func (w *workers) sendLocked() {
	results := w.mu.results
	w.mu.results, w.mu.resultBytes = nil, 0
	w.mu.Unlock()
	err := w.stream.answer(results)
	if err != nil {
		w.stream.cancel()
	}
	w.mu.Lock()
}

// evaluateLocked evaluates the oldest queued read. It releases the lock during the evaluation.
func (w *workers) evaluateLocked() {
	reads := w.mu.queue[0]
	w.mu.queue[0] = reads[1:]
	if len(reads) == 1 {
		w.mu.queue[0] = nil
		w.mu.queue = w.mu.queue[1:]
		w.stream.endWaiting()
	}
	ctx, cancel := context.WithCancel(w.stream.ctx)
	defer cancel()
	if _, wanted := w.mu.cancels[reads[0].Id]; !wanted {
		cancel()
	}
	w.mu.cancels[reads[0].Id] = cancel
	w.unlockAndGrow()
	result := w.stream.server.evaluate(ctx, reads[0])
	w.mu.Lock()
	delete(w.mu.cancels, reads[0].Id)
	w.mu.results = append(w.mu.results, result)
	w.mu.resultBytes += len(result.Body)
}
