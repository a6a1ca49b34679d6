package socket

import (
	"net"
	"os"
	"testing"
)

func TestListenReplacesOnlyStaleSockets(t *testing.T) {
	t.Chdir(t.TempDir()) // keeps the socket paths short
	owner, err := net.ListenUnix("unix", &net.UnixAddr{Name: "socket"})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile("file", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"socket", "file"} {
		if _, err := Listen("unix:" + path); err == nil {
			t.Errorf("%s was replaced", path)
		}
	}
	owner.SetUnlinkOnClose(false)
	owner.Close()
	l, err := Listen("unix:socket")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
}
