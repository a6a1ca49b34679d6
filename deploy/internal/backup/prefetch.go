package backup

import (
	"context"
	"iter"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
)

// The limits of the downloads that run ahead of the reader. One file may exceed prefetchBytesMax.
const (
	prefetchFilesMax = 16
	prefetchBytesMax = 32 << 20
)

// fetched is a downloaded change file that is not yet verified.
type fetched struct {
	changeFile
	data []byte
	err  error
	done chan struct{}
}

func (f *fetched) decode(ids Identities) ([]record, dataMeta, error) {
	if f.err != nil {
		return nil, dataMeta{}, f.err
	}
	return decodeChanges(f.changeFile, f.data, ids)
}

// prefetch downloads the files concurrently and yields them in order. It yields an error if the listing fails.
func prefetch(ctx context.Context, target objects.Store, files iter.Seq2[changeFile, error]) iter.Seq2[*fetched, error] {
	return func(yield func(*fetched, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var queue []*fetched
		var bytes int64
		yieldOldest := func() bool {
			f := queue[0]
			queue[0], queue, bytes = nil, queue[1:], bytes-f.size
			<-f.done
			if ctx.Err() != nil {
				yield(nil, context.Cause(ctx))
				return false
			}
			return yield(f, nil)
		}
		for file, err := range files {
			if err != nil {
				yield(nil, err)
				return
			}
			for len(queue) == prefetchFilesMax || len(queue) > 0 && bytes+file.size > prefetchBytesMax {
				if !yieldOldest() {
					return
				}
			}
			f := &fetched{changeFile: file, done: make(chan struct{})}
			queue, bytes = append(queue, f), bytes+file.size
			go func() {
				defer close(f.done)
				f.data, f.err = getBytes(ctx, target, f.name(), f.size)
			}()
		}
		for len(queue) > 0 {
			if !yieldOldest() {
				return
			}
		}
	}
}
