package backup

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// chainWriter extends one chain. Three goroutines read the stream, upload the changes, and take bases.
type chainWriter struct {
	*Writer
	name           string
	buffer         *buffer
	bytesSinceBase atomic.Int64
	auth           authTracker
	history        atomic.Uint64 // see head.History

	// uploaded belongs to the goroutine that uploads the changes.
	uploaded head
	// unfinished is set during the upload of the first base. The uploaded changes cannot be restored yet.
	unfinished bool

	// These fields belong to the goroutine that takes bases.
	bases         []baseFile
	nextBase      time.Time
	baseNeeded    string // the reason for a base that is due, or empty
	baseUnchecked bool   // the newest base is from an earlier process and has not been read
}

func newChainWriter(w *Writer, bases []baseFile, position follow.Position, h head) *chainWriter {
	c := &chainWriter{Writer: w, name: h.Chain, bases: bases, uploaded: h, buffer: newBuffer(position, h.Time)}
	newest := bases[len(bases)-1]
	c.auth.newest.Store(&newest)
	c.history.Store(h.History)
	c.auth.saved = newest.auth
	c.auth.checking = make(chan struct{}, 1)
	return c
}

// run returns nil when ctx has ended or the source cannot continue the chain, and all changes are uploaded.
func (c *chainWriter) run(ctx, uploads context.Context) error {
	streaming, stopStream := context.WithCancel(uploads)
	defer stopStream()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	streamEnded := make(chan struct{})
	var group sync.WaitGroup
	group.Go(func() { c.maintain(ctx) })
	group.Go(func() {
		c.stream(streaming)
		stopStream()
		stop()
		close(streamEnded)
	})
	group.Go(func() {
		<-ctx.Done()
		c.drain(streaming)
		stopStream()
	})
	err := c.uploadChanges(uploads, streamEnded)
	group.Wait() // uploadChanges fails only after the end of uploads, which ends the stream
	if err != nil {
		return err
	}
	return c.writeManifest(uploads)
}

// drain waits until the stream has delivered the writes that the source acknowledged before the request to stop. It
// then checks the users and roles for the last time.
func (c *chainWriter) drain(streaming context.Context) {
	ctx, cancel := context.WithTimeout(streaming, drainTimeout)
	defer cancel()
	reach, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	revision, err := c.source.Revision(reach)
	for err == nil && c.buffer.position().Revision < revision {
		err = clock.Sleep(ctx, retryMin)
	}
	if err == nil {
		err = c.checkAuth(ctx, follow.Batch{Position: c.buffer.position()}, 0)
	}
	if err != nil && streaming.Err() == nil {
		c.log.Warn("reading the source's last changes of keys or users failed; the next start continues with them", "error", err)
	}
}

// chainEnd returns why an error of the stream ends the chain, or "" if the chain can continue.
func chainEnd(err error) string {
	switch {
	case errors.Is(err, follow.ErrCompacted):
		return "the source has compacted revisions that the backup lacks"
	case errors.Is(err, follow.ErrOtherCluster):
		return "the source is another cluster"
	case errors.Is(err, follow.ErrOtherHistory):
		return "the source has another history, for example after a restore"
	}
	return ""
}

// stream fills the buffer until ctx ends or the source cannot continue the chain.
func (c *chainWriter) stream(ctx context.Context) {
	_ = c.retry(ctx, "reading changes from the source", func() error {
		leases, err := c.source.Leases(ctx, "")
		if err != nil {
			return err
		}
		history := c.source.HistoryID(ctx)
		first := true
		err = c.source.Stream(ctx, c.buffer.position(), leases, func(batch follow.Batch) error {
			if first { // the stream has now checked that the leases and the ID are those of the chain's cluster
				c.buffer.retainLeases(leases)
				c.history.Store(cmp.Or(history, c.history.Load()))
				first = false
			}
			c.status.sawSource(batch.SourceRevision)
			if err := c.checkAuth(ctx, batch, authCheckInterval); err != nil {
				return err
			}
			return c.buffer.add(ctx, batch)
		})
		if reason := chainEnd(err); reason != "" {
			c.log.Error(reason+"; the chain ends here and a new chain begins", "chain", c.name, "revision", c.buffer.position().Revision, "error", err)
			return nil
		}
		return err
	})
}

// uploadChanges empties the buffer at every flush interval, whenever it is full, and after the stream has ended.
func (c *chainWriter) uploadChanges(ctx context.Context, streamEnded <-chan struct{}) error {
	ticker := time.NewTicker(c.config.FlushInterval)
	defer ticker.Stop()
	for {
		flush := true
		select {
		case <-streamEnded:
			return c.upload(ctx, true)
		case <-c.buffer.ready:
			flush = false
		case <-ticker.C:
		}
		if err := c.upload(ctx, flush); err != nil {
			return err
		}
	}
}

func (c *chainWriter) upload(ctx context.Context, flush bool) error {
	p, ok := c.buffer.take(flush)
	if !ok {
		return nil
	}
	c.uploaded.Auth = c.auth.newest.Load().name()
	c.uploaded.History = c.history.Load()
	if len(p.contents) > 0 {
		p.file.chain = c.name
		name := p.file.name()
		var data []byte
		err := c.retry(ctx, "uploading changes", func() (err error) {
			if data, err = sealData(name, p.position, c.uploaded.Auth, p.contents, c.config.Recipients); err != nil {
				return err
			}
			return putBytes(ctx, c.target, name, data)
		})
		if err != nil {
			return err
		}
		c.bytesSinceBase.Add(int64(len(data)))
		c.uploaded.Revision, c.uploaded.File = p.file.last, name
	}
	c.uploaded.Time = p.seen
	if !c.unfinished {
		c.status.advance(c.uploaded, p.complete)
	}
	return nil
}

// writeManifest lists the bases that are not pruned. It retries until ctx ends.
func (c *chainWriter) writeManifest(ctx context.Context) error {
	return c.retry(ctx, "writing the manifest", func() error {
		c.pruner.manifests.Lock()
		defer c.pruner.manifests.Unlock()
		for len(c.bases) > 1 && c.bases[0].name() < c.pruner.oldest {
			c.bases = c.bases[1:]
		}
		return c.putManifest(ctx, c.name, manifest{Bases: baseNames(c.bases), Head: c.status.currentHead()})
	})
}

func (w *Writer) putManifest(ctx context.Context, chain string, m manifest) error {
	return putBytes(ctx, w.target, chain+manifestName, seal(chain+manifestName, m, nil))
}

func baseNames(bases []baseFile) []string {
	names := make([]string, len(bases))
	for i, b := range bases {
		names[i] = b.name()
	}
	return names
}
