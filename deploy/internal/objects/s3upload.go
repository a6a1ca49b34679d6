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
	"net/http"
	"slices"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// An upload holds one part in memory. Parts exceed partBytesMin only for objects above 156 GiB, because S3 accepts
	// at most partsMax parts.
	partBytesMin = 16 << 20
	partsMax     = 10000

	// largeBytesMin is the least size that Amazon's infrequent-access classes bill. A smaller object gets no storage
	// class, and is cheap enough for the S3 client to resend.
	largeBytesMin = 128 << 10

	// The pause between attempts doubles from retryPauseMin. The pauses add up to 30 seconds for a part, and to
	// 8.5 minutes for the completion.
	retryPauseMin       = 2 * time.Second
	partAttemptsMax     = 5
	completeAttemptsMax = 9

	// abortTimeout limits the request that discards a failed multipart upload.
	abortTimeout = 5 * time.Second
)

func (b *bucket) Put(ctx context.Context, name string, r io.ReadSeeker, size int64) (err error) {
	defer b.describe(&err, "write", name)
	if err := errors.Join(checkName(name), rewind(r, size), ctx.Err()); err != nil {
		return err
	}
	key, large := b.prefix+name, size >= largeBytesMin
	// DisableContentSha256 turns off only the chunked signature. The request is signed with sha256Sum instead.
	options := minio.PutObjectOptions{DisableContentSha256: true, ServerSideEncryption: b.encryption}
	if large {
		options.StorageClass = b.storageClass
	}
	if size > b.partBytes {
		return b.putMultipart(ctx, key, r, size, options)
	}
	content := make([]byte, size)
	md5Sum, sha256Sum, err := readPart(r, content)
	if err != nil {
		return err
	}
	var body io.Reader = bytes.NewReader(content)
	if large {
		body = sendOnce(content)
	}
	_, err = b.client.PutObject(ctx, b.name, key, body, size, md5Sum, sha256Sum, options)
	if err != nil && large && isTransient(err) && b.holds(ctx, key, r, size) {
		return nil
	}
	return err
}

// sendOnce returns a request body that cannot seek, which turns off the S3 client's retries.
func sendOnce(content []byte) io.Reader { return bytes.NewBuffer(content) }

// putMultipart repeats only the request that failed. The S3 client's own multipart upload is unsuitable, because it
// cannot abort after the context has ended.
func (b *bucket) putMultipart(ctx context.Context, key string, r io.ReadSeeker, size int64, options minio.PutObjectOptions) (err error) {
	upload, err := b.client.NewMultipartUpload(ctx, b.name, key, options)
	if err != nil {
		return err
	}
	acknowledged := false
	defer func() {
		if acknowledged {
			return
		}
		// The upload may be open even if the object is in place, because an earlier Put may have stored it.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		abortErr := b.client.AbortMultipartUpload(ctx, b.name, key, upload)
		if err != nil && abortErr != nil && errorCode(abortErr) != minio.NoSuchUpload {
			err = fmt.Errorf("%w; aborting the multipart upload failed too, so its parts may remain in the bucket", err)
		}
	}()
	parts, err := b.putParts(ctx, key, upload, r, size)
	if err != nil {
		return err
	}
	// A server that still works on an earlier attempt may know neither the upload nor the object.
	mayComplete := func(err error) bool { return isTransient(err) || errorCode(err) == minio.NoSuchUpload }
	return b.retry(ctx, completeAttemptsMax, mayComplete, func() error {
		_, err := b.client.CompleteMultipartUpload(ctx, b.name, key, upload, parts, minio.PutObjectOptions{})
		if acknowledged = err == nil; acknowledged || b.holds(ctx, key, r, size) {
			return nil
		}
		return fmt.Errorf("complete the multipart upload: %w", err)
	})
}

func (b *bucket) putParts(ctx context.Context, key, upload string, r io.Reader, size int64) ([]minio.CompletePart, error) {
	buffer := make([]byte, max(b.partBytes, (size+partsMax-1)/partsMax))
	var parts []minio.CompletePart
	for remaining := size; remaining > 0; remaining -= int64(len(buffer)) {
		content := buffer[:min(remaining, int64(len(buffer)))]
		md5Sum, sha256Sum, err := readPart(r, content)
		if err != nil {
			return nil, err
		}
		number := len(parts) + 1
		var part minio.ObjectPart
		err = b.retry(ctx, partAttemptsMax, isTransient, func() (err error) {
			part, err = b.client.PutObjectPart(ctx, b.name, key, upload, number, sendOnce(content), int64(len(content)),
				minio.PutObjectPartOptions{Md5Base64: md5Sum, Sha256Hex: sha256Sum, DisableContentSha256: true})
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("upload part %d: %w", number, err)
		}
		parts = append(parts, minio.CompletePart{PartNumber: number, ETag: part.ETag})
	}
	return parts, nil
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

// holds reports whether an object is known to equal r. It downloads the object, because an ETag is not a checksum on
// every server or with every kind of encryption.
func (b *bucket) holds(ctx context.Context, key string, r io.ReadSeeker, size int64) bool {
	body, _, _, err := b.client.GetObject(ctx, b.name, key, minio.GetObjectOptions{})
	if err != nil {
		return false
	}
	defer body.Close()
	remote, local := sha256.New(), sha256.New()
	if _, err := io.Copy(remote, io.LimitReader(body, size+1)); err != nil || rewind(r, size) != nil {
		return false
	}
	_, err = io.Copy(local, r)
	return err == nil && bytes.Equal(remote.Sum(nil), local.Sum(nil))
}

func (b *bucket) retry(ctx context.Context, attemptsMax int, retryable func(error) bool, request func() error) error {
	for attempt := 1; ; attempt++ {
		err := request()
		if err == nil || attempt == attemptsMax || ctx.Err() != nil || !retryable(err) {
			return err
		}
		if ended := clock.Sleep(ctx, b.retryPause<<(attempt-1)); ended != nil {
			return fmt.Errorf("%w after: %w", ended, err)
		}
	}
}

// isTransient reports whether a failed request may succeed if it is repeated soon.
func isTransient(err error) bool {
	var response minio.ErrorResponse
	if !errors.As(err, &response) {
		return true // no response arrived
	}
	switch response.StatusCode {
	case http.StatusNotImplemented, http.StatusInsufficientStorage:
		return false
	case http.StatusOK: // a completion can fail after its status was sent
		return true
	case http.StatusRequestTimeout, http.StatusConflict, http.StatusTooManyRequests:
		return true
	}
	return response.StatusCode >= http.StatusInternalServerError ||
		slices.Contains([]string{"RequestTimeout", "ExpiredToken", "Throttling", "ThrottlingException"}, response.Code)
}
