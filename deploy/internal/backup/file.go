package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// Every object has this envelope:
//
//	magic | length of the header (4 bytes, big-endian) | header (JSON) | contents (zstd) | SHA-256 of all previous bytes
//
// In version 2, the compressed contents are an age file. Other objects have version 1.
const (
	magic            = "QUARTETB"
	plainVersion     = 1
	encryptedVersion = 2

	headerBytesMax = 16 << 20
	// contentBytesMax bounds the contents of a change file, which are decompressed in memory.
	contentBytesMax = 2 << 30

	// A transfer is abandoned after requestTimeout plus the time that it takes at transferRateMin bytes a second.
	requestTimeout  = 30 * time.Second
	transferRateMin = 128 << 10
	// baseCommitTimeout is the further time in which a server may join the parts of a base.
	baseCommitTimeout = 15 * time.Minute
	// readAttempts is how often a read is tried while the target returns errors.
	readAttempts = 4
	retryMin     = 100 * time.Millisecond
	retryMax     = 5 * time.Second
)

// FileError reports a file that is missing or corrupt. An unreachable target does not cause a FileError.
type FileError struct{ Name, Problem string }

func (e *FileError) Error() string { return e.Name + " " + e.Problem }

const problemMissing = "is missing"

func corrupt(name string, reason any) error {
	return &FileError{Name: name, Problem: fmt.Sprintf("is corrupt: %v", reason)}
}

func isFileError(err error) bool {
	_, ok := errors.AsType[*FileError](err)
	return ok
}

func isMissing(err error) bool {
	e, ok := errors.AsType[*FileError](err)
	return ok && e.Problem == problemMissing
}

// header holds the object's own name, which exposes a file that was renamed or copied from another chain.
type header struct {
	Version int
	Name    string
	Meta    json.RawMessage
}

// The constructors fail only for invalid options.
var (
	compressor, _   = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	decompressor, _ = zstd.NewReader(nil, zstd.WithDecoderMaxMemory(contentBytesMax), zstd.WithDecoderConcurrency(1))
)

// encodeHeader returns the bytes that precede the contents.
func encodeHeader(name string, meta any) []byte {
	rawMeta, _ := json.Marshal(meta) // the types of this package can always be marshaled
	h := header{Version: plainVersion, Name: name, Meta: rawMeta}
	if data, ok := meta.(dataMeta); ok && data.encrypted() {
		h.Version = encryptedVersion
	}
	text, _ := json.Marshal(h)
	return append(binary.BigEndian.AppendUint32([]byte(magic), uint32(len(text))), text...)
}

// seal returns a complete object. The contents are already compressed and encrypted.
func seal(name string, meta any, contents []byte) []byte {
	data := append(encodeHeader(name, meta), contents...)
	sum := sha256.Sum256(data)
	return append(data, sum[:]...)
}

// unseal verifies a complete object, fills meta, and returns the stored contents.
func unseal(name string, data []byte, meta any) ([]byte, error) {
	end := len(data) - sha256.Size
	if end < 0 || sha256.Sum256(data[:end]) != [sha256.Size]byte(data[end:]) {
		return nil, corrupt(name, "its checksum does not match")
	}
	r := bytes.NewBuffer(data[:end])
	err := decodeHeader(name, r, meta)
	return r.Bytes(), err
}

func decodeHeader(name string, r io.Reader, meta any) error {
	var start [len(magic) + 4]byte
	_, err := io.ReadFull(r, start[:])
	length := binary.BigEndian.Uint32(start[len(magic):])
	if err != nil || string(start[:len(magic)]) != magic || length > headerBytesMax {
		return corrupt(name, "it is not a backup file")
	}
	text := make([]byte, length)
	if _, err := io.ReadFull(r, text); err != nil {
		return corrupt(name, err)
	}
	var h header
	if err := json.Unmarshal(text, &h); err != nil {
		return corrupt(name, err)
	}
	if h.Version != plainVersion && h.Version != encryptedVersion {
		return fmt.Errorf("%s has format version %d, and this release reads up to version %d; use a newer release", name, h.Version, encryptedVersion)
	}
	if h.Name != name {
		return corrupt(name, "it was written as "+h.Name)
	}
	if err := json.Unmarshal(h.Meta, meta); err != nil {
		return corrupt(name, err)
	}
	return nil
}

func transferTimeout(size int64) time.Duration {
	return requestTimeout + time.Duration(size/transferRateMin)*time.Second
}

// put stores an object within the time for its transfer plus commit.
func put(ctx context.Context, target objects.Store, name string, r io.ReaderAt, size int64, commit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout(size)+commit)
	defer cancel()
	if err := target.Put(ctx, name, io.NewSectionReader(r, 0, size), size); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}

func putBytes(ctx context.Context, target objects.Store, name string, data []byte) error {
	return put(ctx, target, name, bytes.NewReader(data), int64(len(data)), 0)
}

// get passes an object of about the given size to read. It calls read again if the transfer fails.
func get(ctx context.Context, target objects.Store, name string, size int64, read func(io.Reader) error) error {
	once := func() error {
		ctx, cancel := context.WithTimeout(ctx, transferTimeout(size))
		defer cancel()
		r, err := target.Get(ctx, name)
		if errors.Is(err, fs.ErrNotExist) {
			return &FileError{Name: name, Problem: problemMissing}
		} else if err != nil {
			return err
		}
		defer r.Close()
		return read(r)
	}
	for attempt := 1; ; attempt++ {
		err := once()
		if err == nil || isFileError(err) {
			return err
		}
		if attempt == readAttempts || errors.Is(err, objects.ErrNoDirectory) || clock.Sleep(ctx, retryMin<<(attempt-1)) != nil {
			return fmt.Errorf("read %s: %w", name, err)
		}
	}
}

func getBytes(ctx context.Context, target objects.Store, name string, size int64) ([]byte, error) {
	var data bytes.Buffer
	data.Grow(int(min(size, contentBytesMax)) + bytes.MinRead)
	err := get(ctx, target, name, size, func(r io.Reader) error {
		data.Reset()
		_, err := data.ReadFrom(io.LimitReader(r, contentBytesMax))
		return err
	})
	return data.Bytes(), err
}

// getMeta reads an object that has a header and no contents.
func getMeta(ctx context.Context, target objects.Store, name string, meta any) error {
	data, err := getBytes(ctx, target, name, 0)
	if err == nil {
		_, err = unseal(name, data, meta)
	}
	return err
}
