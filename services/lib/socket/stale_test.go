package socket

import (
	"errors"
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
	if err := os.WriteFile("file", []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	err = errors.Join(os.MkdirAll("full/entry", 0o700), os.Mkdir("directory", 0o700), os.WriteFile("empty", nil, 0o600), os.Symlink("gone", "link"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"socket", "file", "full"} {
		if _, err := Listen("unix:" + path); err == nil {
			t.Errorf("%s was replaced", path)
		}
	}
	owner.SetUnlinkOnClose(false)
	owner.Close()
	for _, path := range []string{"socket", "directory", "empty", "link"} {
		l, err := Listen("unix:" + path)
		if err != nil {
			t.Fatal(err)
		}
		l.Close()
	}
}
