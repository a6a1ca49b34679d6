// Package objectstest runs an in-memory S3 server on loopback, with switches that inject faults.
package objectstest

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// Bucket is the name of the server's only bucket.
const Bucket = "backups"

// Server is an S3 server. It verifies the MD5 checksums of uploads, and accepts any credentials.
type Server struct {
	// URL is a location for objects.Open. It needs no credentials, so it also works in a child process.
	URL string
	// Endpoint is http://127.0.0.1:port.
	Endpoint string

	s3       http.Handler
	down     atomic.Bool
	pageSize atomic.Int64
	hook     atomic.Pointer[Hook]
}

// Hook handles a request in place of the server. It can call next to serve the request normally.
type Hook func(w http.ResponseWriter, r *http.Request, next http.Handler)

// S3 starts a server with an empty bucket. The server stops when the test ends.
func S3(t testing.TB) *Server {
	t.Helper()
	backend := s3mem.New()
	if err := backend.CreateBucket(Bucket); err != nil {
		t.Fatal(err)
	}
	s := &Server{s3: gofakes3.New(backend, gofakes3.WithoutVersioning()).Server()}
	server := httptest.NewUnstartedServer(s)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	s.Endpoint = server.URL
	s.URL = "s3://" + Bucket + "/quartet?endpoint=" + s.Endpoint + "&region=us-east-1&credentials=none"
	return s
}

// SetDown makes the server close the connection of each new request without a response.
func (s *Server) SetDown(down bool) { s.down.Store(down) }

// SetPageSize limits the number of objects in each page of a listing. Zero restores the default of 1,000.
func (s *Server) SetPageSize(objects int) { s.pageSize.Store(int64(objects)) }

// SetHook passes each new request to hook. Nil removes the hook.
func (s *Server) SetHook(hook Hook) { s.hook.Store(&hook) }

// ServeHTTP applies the switches and serves an S3 request.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if s.down.Load() {
		panic(http.ErrAbortHandler)
	}
	if size, query := s.pageSize.Load(), r.URL.Query(); size > 0 && query.Has("list-type") {
		query.Set("max-keys", strconv.FormatInt(size, 10))
		r.URL.RawQuery = query.Encode()
	}
	if hook := s.hook.Load(); hook != nil && *hook != nil {
		(*hook)(w, r, s.s3)
		return
	}
	s.s3.ServeHTTP(w, r)
}
