package objects

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

const (
	// An upload holds one part in memory. Parts exceed partBytesMin only for objects above 156 GiB, because S3 accepts
	// at most partsMax parts.
	partBytesMin = 16 << 20
	partsMax     = 10000

	// abortTimeout limits the request that discards a failed multipart upload.
	abortTimeout = 5 * time.Second
)

// bucket stores objects below a prefix of an S3 bucket.
type bucket struct {
	client    *minio.Core
	transport *transport
	name      string
	prefix    string // empty, or ends with a slash
	partBytes int64
}

func (b *bucket) Put(ctx context.Context, name string, r io.ReadSeeker, size int64) (err error) {
	defer b.describe(&err, "write", name)
	if err := errors.Join(checkName(name), rewind(r, size), ctx.Err()); err != nil {
		return err
	}
	if size > b.partBytes {
		return b.putMultipart(ctx, b.prefix+name, r, size)
	}
	content := make([]byte, size)
	md5Sum, sha256Sum, err := readPart(r, content)
	if err != nil {
		return err
	}
	// DisableContentSha256 turns off only the chunked signature. The request is signed with sha256Sum instead.
	_, err = b.client.PutObject(ctx, b.name, b.prefix+name, bytes.NewReader(content), size, md5Sum, sha256Sum,
		minio.PutObjectOptions{DisableContentSha256: true})
	return err
}

// putMultipart does not use the client's own multipart upload, which cannot abort after the context has ended.
func (b *bucket) putMultipart(ctx context.Context, key string, r io.Reader, size int64) (err error) {
	upload, err := b.client.NewMultipartUpload(ctx, b.name, key, minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	defer func() {
		if err == nil {
			return
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		abortErr := b.client.AbortMultipartUpload(ctx, b.name, key, upload)
		if abortErr != nil && errorCode(abortErr) != minio.NoSuchUpload {
			err = fmt.Errorf("%w; aborting the multipart upload failed too, so its parts may remain in the bucket", err)
		}
	}()
	buffer := make([]byte, max(b.partBytes, (size+partsMax-1)/partsMax))
	var parts []minio.CompletePart
	for remaining := size; remaining > 0; remaining -= int64(len(buffer)) {
		content := buffer[:min(remaining, int64(len(buffer)))]
		md5Sum, sha256Sum, err := readPart(r, content)
		if err != nil {
			return err
		}
		number := len(parts) + 1
		part, err := b.client.PutObjectPart(ctx, b.name, key, upload, number, bytes.NewReader(content), int64(len(content)),
			minio.PutObjectPartOptions{Md5Base64: md5Sum, Sha256Hex: sha256Sum, DisableContentSha256: true})
		if err != nil {
			return err
		}
		parts = append(parts, minio.CompletePart{PartNumber: number, ETag: part.ETag})
	}
	_, err = b.client.CompleteMultipartUpload(ctx, b.name, key, upload, parts, minio.PutObjectOptions{})
	return err
}

// readPart fills content and returns its checksums, encoded for the request headers.
func readPart(r io.Reader, content []byte) (md5Base64, sha256Hex string, err error) {
	if _, err := io.ReadFull(r, content); errors.Is(err, io.EOF) {
		return "", "", io.ErrUnexpectedEOF
	} else if err != nil {
		return "", "", err
	}
	md5Sum, sha256Sum := md5.Sum(content), sha256.Sum256(content)
	return base64.StdEncoding.EncodeToString(md5Sum[:]), hex.EncodeToString(sha256Sum[:]), nil
}

func (b *bucket) Get(ctx context.Context, name string) (_ io.ReadCloser, err error) {
	defer b.describe(&err, "read", name)
	if err := errors.Join(checkName(name), ctx.Err()); err != nil {
		return nil, err
	}
	body, _, _, err := b.client.GetObject(ctx, b.name, b.prefix+name, minio.GetObjectOptions{})
	if errorCode(err) == minio.NoSuchKey {
		return nil, fs.ErrNotExist
	}
	if err != nil {
		return nil, err
	}
	return contextReader{ctx, body}, nil
}

func (b *bucket) Delete(ctx context.Context, name string) (err error) {
	defer b.describe(&err, "delete", name)
	if err := errors.Join(checkName(name), ctx.Err()); err != nil {
		return err
	}
	err = b.client.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{})
	if errorCode(err) == minio.NoSuchKey {
		return nil
	}
	return err
}

func (b *bucket) List(ctx context.Context, prefix, startAfter string) iter.Seq2[Object, error] {
	options := minio.ListObjectsOptions{Prefix: b.prefix + prefix, Recursive: true, FetchOwner: new(false)}
	if startAfter != "" {
		options.StartAfter = b.prefix + startAfter
	}
	return listing(ctx, b.url(prefix), func(visit func(Object) error) error {
		previous := ""
		for info := range b.client.ListObjectsIter(ctx, b.name, options) {
			if info.Err != nil {
				return b.translate(info.Err)
			}
			if info.Key <= previous {
				return fmt.Errorf("the server listed %q after %q; the listing must be in byte order", info.Key, previous)
			}
			previous = info.Key
			// Some servers ignore start-after. Web consoles create folder markers, whose names end with a slash.
			name := strings.TrimPrefix(info.Key, b.prefix)
			if !strings.HasPrefix(info.Key, options.Prefix) || name <= startAfter || checkName(name) != nil {
				continue
			}
			if err := visit(Object{Name: name, Size: info.Size}); err != nil {
				return err
			}
		}
		return nil
	})
}

func (b *bucket) url(name string) string {
	return "s3://" + b.name + "/" + b.prefix + name
}

func (b *bucket) describe(err *error, operation, name string) {
	if *err != nil {
		*err = fmt.Errorf("%s %s: %w", operation, b.url(name), b.translate(*err))
	}
}

// translate rewrites the client's errors that would mislead the caller.
func (b *bucket) translate(err error) error {
	var pathErr *fs.PathError
	switch {
	case errorCode(err) == minio.NoSuchBucket:
		return fmt.Errorf("bucket %q does not exist at %s", b.name, b.client.EndpointURL())
	case errors.As(err, &pathErr) && errors.Is(err, fs.ErrNotExist):
		return errors.New(err.Error()) // A missing token file must not look like a missing object.
	}
	return err
}

func errorCode(err error) string {
	var response minio.ErrorResponse
	errors.As(err, &response)
	return response.Code
}
