package httpapi

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
)

// net/http closes a complete body at the first response, which may precede the decoder's last read.
func TestWatchOutlivesItsClosedBody(t *testing.T) {
	source := struct{ io.Reader }{strings.NewReader("{}")}
	body := &requestBody{Body: flow.NewBody(t.Context(), io.NopCloser(&source), 1<<10), drains: true}
	body.cancel = func(err error) { t.Errorf("the watch was canceled: %v", err) }
	_, err := io.ReadAll(body)
	if err != nil {
		t.Fatal(err)
	}
	source.Reader = iotest.ErrReader(http.ErrBodyReadAfterClose)
	_, err = body.Read(make([]byte, 1))
	if !errors.Is(err, io.EOF) {
		t.Errorf("a read after the end returns %v", err)
	}
	body.abandon(err)
}
