package objects

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/objects/objectstest"
)

// statusLost makes serveInMemory close the connection without a response.
const statusLost = 599

// serveInMemory connects a bucket to a handler through pipes, whatever the host. It needs neither DNS nor a socket.
func serveInMemory(t *testing.T, b *bucket, handler http.HandlerFunc) {
	var handlers sync.WaitGroup
	t.Cleanup(handlers.Wait)
	dial := func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		handlers.Go(func() {
			defer server.Close()
			r, err := http.ReadRequest(bufio.NewReader(server))
			if err != nil {
				return
			}
			content, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(content))
			w := httptest.NewRecorder()
			if handler(w, r); w.Code != statusLost {
				_ = w.Result().Write(server)
			}
		})
		return client, nil
	}
	next := b.transport.next.(*http.Transport)
	next.Proxy, next.DialContext, next.DialTLSContext, next.DisableKeepAlives = nil, dial, dial, true
}

func operation(r *http.Request) string {
	switch query := r.URL.Query(); {
	case query.Has("uploads"):
		return "create"
	case query.Has("partNumber"):
		return "part " + query.Get("partNumber")
	case query.Has("uploadId") && r.Method == http.MethodPost:
		return "complete"
	}
	return r.Method
}

func refuse(status int, code string) objectstest.Hook {
	return func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.WriteHeader(status)
		fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
	}
}

func TestUploadFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("uploads several parts for each fault")
	}
	const partBytes, always = 256 << 10, 1000
	silent := func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		time.Sleep(9 * time.Minute)
		next.ServeHTTP(w, r)
	}
	lost := func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		next.ServeHTTP(httptest.NewRecorder(), r)
		w.WriteHeader(statusLost)
	}
	neverAnswered := func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		lost(w, r, next)
		time.Sleep(time.Hour)
	}
	var completing atomic.Bool
	proxyTimeout := func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if completing.Swap(true) {
			refuse(404, "NoSuchUpload")(w, r, next)
			return
		}
		time.AfterFunc(5*time.Minute, func() { next.ServeHTTP(httptest.NewRecorder(), r) })
		w.WriteHeader(http.StatusGatewayTimeout)
	}
	// The object has one part if the operation is PUT, and otherwise three.
	for _, c := range []struct {
		operation, name string
		fault           objectstest.Hook
		times           int64
		wantStored      bool
		wantPartsSent   int64
	}{
		{"PUT", "silent", silent, always, true, 1},
		{"PUT", "response lost", lost, always, true, 1},
		{"PUT", "unavailable", refuse(503, "SlowDown"), always, false, 1},
		{"part 2", "silent", silent, always, true, 3},
		{"part 2", "response lost", lost, 3, true, 6},
		{"part 2", "briefly unavailable", refuse(503, "SlowDown"), 3, true, 6},
		{"part 2", "unavailable", refuse(503, "SlowDown"), always, false, 6},
		{"part 2", "denied", refuse(403, "AccessDenied"), always, false, 2},
		{"part 2", "full", refuse(507, "InsufficientStorage"), always, false, 2},
		{"complete", "silent", silent, always, true, 3},
		{"complete", "response lost", lost, always, true, 3},
		{"complete", "never answered", neverAnswered, 1, true, 3},
		{"complete", "proxy timeout", proxyTimeout, always, true, 3},
		{"complete", "briefly failing", refuse(200, "InternalError"), 5, true, 3},
		{"complete", "failing", refuse(200, "InternalError"), always, false, 3},
		{"complete", "upload gone", refuse(404, "NoSuchUpload"), always, false, 3},
	} {
		t.Run(c.operation+" "+c.name, func(t *testing.T) {
			server := objectstest.S3(t)
			size := 3 * partBytes
			if c.operation == "PUT" {
				size = partBytes
			}
			old, content := randomContent(size-1)+"0", randomContent(size-1)+"1"
			direct := open(t, server.URL)
			put(t, direct, "a", old)
			synctest.Test(t, func(t *testing.T) {
				b := open(t, server.URL).(*bucket)
				b.partBytes = partBytes
				var faults, sent atomic.Int64
				serveInMemory(t, b, func(w http.ResponseWriter, r *http.Request) {
					if r.Method == http.MethodPut {
						sent.Add(1)
					}
					if operation(r) == c.operation && faults.Add(1) <= c.times {
						c.fault(w, r, server)
					} else {
						server.ServeHTTP(w, r)
					}
				})
				ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
				defer cancel()
				err := write(ctx, b, "a", content)
				if (err == nil) != c.wantStored || ctx.Err() != nil || sent.Load() != c.wantPartsSent {
					t.Errorf("Put sent %d parts, want %d, and returned %v", sent.Load(), c.wantPartsSent, errors.Join(err, ctx.Err()))
				}
			})
			if !c.wantStored {
				content = old
			}
			expectContent(t, direct, "a", content)
		})
	}
}

func TestUploadsCarryEncryptionAndStorageClass(t *testing.T) {
	for parameters, encryption := range map[string]string{
		"":                                ",",
		"&sse=s3":                         "AES256,",
		"&sse=kms":                        "aws:kms,",
		"&sse=kms&sse-kms-key-id=alias/a": "aws:kms,alias/a",
	} {
		server := objectstest.S3(t)
		b := open(t, server.URL+"&storage-class=STANDARD_IA"+parameters).(*bucket)
		b.partBytes = largeBytesMin
		for size, class := range map[int]string{largeBytesMin - 1: "", largeBytesMin: "STANDARD_IA", largeBytesMin + 1: "STANDARD_IA"} {
			server.SetHook(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				want := ",," // S3 refuses these headers on other requests.
				if operation(r) == "PUT" || operation(r) == "create" {
					want = encryption + "," + class
				}
				const sse = "X-Amz-Server-Side-Encryption"
				if got := r.Header.Get(sse) + "," + r.Header.Get(sse+"-Aws-Kms-Key-Id") + "," + r.Header.Get("X-Amz-Storage-Class"); got != want {
					t.Errorf("%q, %d bytes, %s: got the headers %q, want %q", parameters, size, operation(r), got, want)
				}
				next.ServeHTTP(w, r)
			})
			put(t, b, "a", randomContent(size))
			expectContent(t, b, "a", randomContent(size))
		}
	}
}
