package stored_test

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
)

// temporaryBytes returns the size of the named temporary files in a data directory.
func temporaryBytes(dir string) (bytes int64) {
	paths, _ := filepath.Glob(filepath.Join(dir, "temporary-*"))
	for _, path := range paths {
		_ = filepath.WalkDir(path, func(_ string, d fs.DirEntry, err error) error { // files may disappear
			if err != nil || d.IsDir() {
				return nil //nolint:nilerr // see above
			}
			if info, err := d.Info(); err == nil {
				bytes += info.Size()
			}
			return nil
		})
	}
	return bytes
}

func TestSnapshotLeavesTheReserveFree(t *testing.T) {
	const dataBytes, valueBytes, margin = 24 << 20, 1 << 20, 96 << 20
	cfg, log := config(stored.EnginePebble, t.TempDir()), storetest.NewLog()
	kept := cfg.DiskReserveBytes + margin
	// The disk has before free while there is no temporary file, and during otherwise.
	var before, during, largest atomic.Int64
	setFree := func(a, b int64) { before.Store(a); during.Store(b); largest.Store(0) }
	setFree(1<<40, 1<<40)
	r := startWith(t, log, cfg, stored.Deps{}.WithFreeSpace(func() int64 {
		if bytes := temporaryBytes(cfg.DataDir); bytes > 0 {
			largest.Store(max(largest.Load(), bytes))
			return during.Load()
		}
		return before.Load()
	}), grpcServer)
	s := storetest.OpenSession(t, t.Context(), log, r.client, &logpb.SessionOpen{Nonce: []byte("n")})
	for i := range dataBytes / valueBytes {
		s.Put(fmt.Sprint("key", i), strings.Repeat("v", valueBytes))
	}

	// save calls stall after the first chunk.
	save := func(stall func()) (received int, err error) {
		stream, err := r.client.Snapshot(t.Context(), &storepb.SnapshotRequest{})
		for err == nil {
			var chunk *storepb.SnapshotChunk
			if chunk, err = stream.Recv(); err == nil && received == 0 {
				stall()
			}
			received += len(chunk.GetBlob())
		}
		if left := temporaryBytes(cfg.DataDir); left > 0 {
			t.Errorf("%d bytes of temporary files are left", left)
		}
		return received, err
	}
	wantNoRoom := func(what string, err error) {
		t.Helper()
		if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "not enough disk space for a snapshot") {
			t.Errorf("%s: got %v", what, err)
		}
	}

	setFree(kept+dataBytes-1, 1<<40)
	_, err := save(func() {})
	if wantNoRoom("a snapshot that cannot fit", err); largest.Load() > 0 {
		t.Errorf("a snapshot that cannot fit wrote %d bytes", largest.Load())
	}

	setFree(1<<40, kept-1)
	received, err := save(func() {})
	if wantNoRoom("the disk fills during the write", err); received > 0 || largest.Load() >= dataBytes {
		t.Errorf("the snapshot wrote %d bytes and sent %d on a full disk", largest.Load(), received)
	}

	setFree(1<<40, 1<<40)
	_, err = save(func() {
		setFree(1<<40, kept-1)
		for deadline := time.Now().Add(time.Minute); temporaryBytes(cfg.DataDir) > 0; time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("a stalled client keeps the temporary file on a full disk")
			}
		}
	})
	wantNoRoom("the disk fills while the client stalls", err)

	setFree(kept+dataBytes+valueBytes, kept)
	if received, err := save(func() {}); !errors.Is(err, io.EOF) || received < dataBytes {
		t.Errorf("a snapshot that fits sent %d bytes: %v", received, err)
	}
}
