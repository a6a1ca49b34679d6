package listener_test

import (
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/peer"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

func TestPausedConnectionIsReadAfterTheLastResume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		raw, client := net.Pipe()
		conn, info, err := listener.Credentials(new(atomic.Int64), 0).ServerHandshake(raw)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		control := listener.ConnOf(peer.NewContext(t.Context(), &peer.Peer{AuthInfo: info}))
		resumes, read := []func(){control.Pause(), control.Pause()}, make(chan error, 1)
		go client.Write([]byte{0})
		go func() { _, err := conn.Read(make([]byte, 1)); read <- err }()
		for _, resume := range resumes {
			if synctest.Wait(); len(read) > 0 {
				t.Fatal("a paused connection was read")
			}
			resume()
		}
		if err := <-read; err != nil {
			t.Error(err)
		}
	})
}
