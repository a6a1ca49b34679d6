package backup

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"os"

	"github.com/klauspost/compress/zstd"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
	"github.com/quartet-kv/quartet/services/lib/progress"
)

const copyBufferBytes = 256 << 10

// packBase writes the snapshot to out as a base file. A base is too large for seal, which works in memory.
func packBase(out io.Writer, name string, meta dataMeta, snapshot string, to Recipients) error {
	in, err := os.Open(snapshot)
	if err != nil {
		return err
	}
	defer in.Close()
	sum := sha256.New()
	w := io.MultiWriter(out, sum)
	if _, err := w.Write(encodeHeader(name, meta)); err != nil {
		return err
	}
	contents, err := to.encrypt(w)
	if err != nil {
		return err
	}
	z, err := zstd.NewWriter(contents, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	_, err = io.Copy(z, in)
	if err := errors.Join(err, z.Close(), contents.Close()); err != nil {
		return err
	}
	_, err = out.Write(sum.Sum(nil))
	return err
}

// checkBase verifies a base as far as that is possible without a private key.
func checkBase(ctx context.Context, target objects.Store, b baseFile) (dataMeta, error) {
	return readBase(ctx, target, b, nil, "", nil)
}

// readBase verifies a base or an auth file, and writes its snapshot to path. After an error, that file must not be used.
// If path is empty, readBase writes nothing and needs no identity.
func readBase(ctx context.Context, target objects.Store, b baseFile, ids Identities, path string, report progress.Func) (dataMeta, error) {
	var meta dataMeta
	var unpackErr error
	err := get(ctx, target, b.name(), b.size, func(r io.Reader) error {
		transfer := &errorRecorder{r: r}
		sum := sha256.New()
		step := report.Begin("reading the base", b.size)
		body := bufio.NewReaderSize(io.TeeReader(io.LimitReader(transfer, b.size-sha256.Size), io.MultiWriter(sum, step)), copyBufferBytes)
		if unpackErr = decodeHeader(b.name(), body, &meta); unpackErr == nil && (path != "" || ids.canTry(meta)) {
			var plain io.Reader
			if plain, unpackErr = ids.decrypt(b.name(), meta, body); unpackErr == nil {
				unpackErr = decompress(plain, path)
			}
		}
		// Only the checksum shows whether unpackErr is due to corruption, or to a local fault such as a full disk.
		_, _ = io.Copy(io.Discard, body) // transfer records the error
		stored, _ := io.ReadAll(io.LimitReader(transfer, sha256.Size+1))
		if transfer.err != nil {
			return transfer.err
		}
		if !bytes.Equal(stored, sum.Sum(nil)) {
			return corrupt(b.name(), "its checksum does not match")
		}
		return nil
	})
	if err != nil {
		return meta, err
	}
	return meta, unpackErr
}

func decompress(r io.Reader, path string) error {
	z, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer z.Close()
	if path == "" {
		_, err := z.WriteTo(io.Discard)
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = z.WriteTo(f)
	return errors.Join(err, f.Close())
}

// errorRecorder keeps a reader's error, so that a failed transfer is not reported as a corrupt file.
type errorRecorder struct {
	r   io.Reader
	err error
}

func (e *errorRecorder) Read(p []byte) (int, error) {
	n, err := e.r.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		e.err = err
	}
	return n, err
}
