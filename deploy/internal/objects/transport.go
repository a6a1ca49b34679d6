package objects

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/minio/minio-go/v7"
)

const (
	// stallTimeout is the longest time that a request may transfer no bytes, from connecting to the end of the response.
	// A request to a server that is silent fails after requestAttemptsMax such periods.
	stallTimeout = 20 * time.Second

	// documentHeadBytes is the part of a document in which its root element must begin.
	documentHeadBytes = 512
)

var errStalled = errors.New("the S3 server made no progress")

// transport cancels HTTP requests that stall. A slow request that makes progress has no time limit.
type transport struct {
	next         http.RoundTripper
	stallTimeout time.Duration
}

func newTransport() (*transport, error) {
	next, err := minio.DefaultTransport(false)
	if err != nil {
		return nil, err
	}
	roots, err := rootCAs(imageCAs)
	if err != nil {
		return nil, err
	}
	next.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots}
	return &transport{next: next, stallTimeout: stallTimeout}, nil
}

func (t *transport) RoundTrip(request *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(request.Context())
	stalled := func() { cancel(fmt.Errorf("%w for %v", errStalled, t.stallTimeout)) }
	sending := time.AfterFunc(t.stallTimeout, stalled)
	request = request.WithContext(ctx)
	if request.Body != nil && request.Body != http.NoBody {
		request.Body = requestBody{request.Body, sending, t.stallTimeout}
	}
	response, err := t.next.RoundTrip(request)
	sending.Stop()
	if err != nil {
		cancel(nil)
		return nil, err
	}
	receiving := time.AfterFunc(t.stallTimeout, stalled)
	receiving.Stop()
	response.Body = responseBody{response.Body, receiving, t.stallTimeout, cancel}
	// The S3 client would take any XML document for an empty listing, and any 404 response for a missing object.
	switch {
	case response.StatusCode == http.StatusOK && request.URL.Query().Has("list-type"):
		err = checkDocument(response, "listing", "ListBucket", "ListObjects")
	case response.StatusCode == http.StatusNotFound && request.Method != http.MethodHead:
		err = checkDocument(response, "error, although its status is 404", "<Error")
	}
	if err != nil {
		response.Body.Close()
		return nil, err
	}
	return response, nil
}

// checkDocument refuses a response that begins with none of the root elements, such as the page of a proxy or a web
// console.
func checkDocument(response *http.Response, kind string, roots ...string) error {
	buffered := bufio.NewReader(response.Body)
	head, err := buffered.Peek(documentHeadBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if !slices.ContainsFunc(roots, func(root string) bool { return bytes.Contains(head, []byte(root)) }) {
		return errors.New("the response is not an S3 " + kind)
	}
	response.Body = struct {
		io.Reader
		io.Closer
	}{buffered, response.Body}
	return nil
}

// requestBody restarts the timer whenever the connection is ready for more bytes.
type requestBody struct {
	io.ReadCloser
	timer   *time.Timer
	timeout time.Duration
}

func (b requestBody) Read(p []byte) (int, error) {
	b.timer.Reset(b.timeout)
	return b.ReadCloser.Read(p)
}

// responseBody runs the timer only during Read, so that a slow caller does not count as a stall.
type responseBody struct {
	body    io.ReadCloser
	timer   *time.Timer
	timeout time.Duration
	cancel  context.CancelCauseFunc
}

func (b responseBody) Read(p []byte) (int, error) {
	b.timer.Reset(b.timeout)
	defer b.timer.Stop()
	return b.body.Read(p)
}

func (b responseBody) Close() error {
	defer b.cancel(nil)
	return b.body.Close()
}
