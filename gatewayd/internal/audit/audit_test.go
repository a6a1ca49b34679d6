package audit

import (
	"encoding/json"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// open returns a function that audits a put.
func open(t *testing.T, path string) func(key string) {
	l, err := Open(path, "g", slog.New(slog.DiscardHandler), NewLostCounter(nil))
	must(t, err)
	t.Cleanup(l.Close)
	return func(key string) { l.Observe(&request.Record{Request: &pb.PutRequest{Key: []byte(key)}}) }
}

func expectLines(t *testing.T, path string, want ...string) {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	lines := strings.Split(string(content), "\n")
	for i, part := range want {
		if len(lines) != len(want)+1 || !strings.Contains(lines[i], part) {
			t.Fatalf("got %s, want lines with %q", content, want)
		}
	}
}

func TestATornLineIsEndedAndARotationIsFollowed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit")
	must(t, os.WriteFile(path, []byte(`{"torn`), 0o600))
	put := open(t, path)
	put("before")
	must(t, os.Rename(path, path+".1"))
	put("after")
	expectLines(t, path+".1", "torn", "before")
	expectLines(t, path, "after")
}

func TestPasswordsInPeerURLsAreHidden(t *testing.T) {
	for url, want := range map[string]string{
		"http://user:secret@host:2380":          "http://user:xxxxx@host:2380",
		"http://user:a b/\"@://#secret@host:80": "http://user:xxxxx@host:80",
		"user:secret@host:2380":                 "user:xxxxx@host:2380",
		"http://user@host:2380":                 "http://user@host:2380",
		"http://host:2380":                      "http://host:2380",
	} {
		added, _ := describe(&request.Record{Request: &pb.MemberAddRequest{PeerURLs: []string{url}}})
		updated, _ := describe(&request.Record{Request: &pb.MemberUpdateRequest{PeerURLs: []string{url}}})
		if added.PeerURLs[0] != want || updated.PeerURLs[0] != want {
			t.Errorf("%s is logged as %s and %s, want %s", url, added.PeerURLs, updated.PeerURLs, want)
		}
	}
}

func TestLossesOnAFullDiskAreReported(t *testing.T) {
	if _, err := os.Stat("/dev/full"); err != nil {
		t.Skip(err)
	}
	path := filepath.Join(t.TempDir(), "audit")
	must(t, os.Symlink("/dev/full", path))
	put := open(t, path)
	put("a")
	put("b")
	must(t, os.Remove(path))
	put("kept")
	expectLines(t, path, "kept", `"lost_records":2`)
}

func TestAStalledOutputAccountsForEveryRecord(t *testing.T) {
	const writers, each = 8, queueBytesMax / textBytesMax / 4
	path := filepath.Join(t.TempDir(), "audit")
	must(t, syscall.Mkfifo(path, 0o600))
	put := open(t, path)
	var all sync.WaitGroup
	for range writers {
		all.Go(func() {
			for range each {
				put(strings.Repeat("k", 2*textBytesMax))
			}
		})
	}
	all.Wait()
	pipe, err := os.Open(path)
	must(t, err)
	defer pipe.Close()
	var line struct {
		Lost int `json:"lost_records"`
	}
	kept := -1
	for lines := json.NewDecoder(pipe); line.Lost == 0 && kept < writers*each-1; kept++ {
		must(t, lines.Decode(&line))
	}
	if kept+line.Lost != writers*each {
		t.Fatalf("%d records were kept and %d lost, of %d", kept, line.Lost, writers*each)
	}
}

func TestABrokenStandardOutputDoesNotKillTheProcess(t *testing.T) {
	const isChild = "AUDIT_TEST_CHILD"
	if os.Getenv(isChild) != "" {
		open(t, Stdout)("lost")
		return
	}
	reader, writer, err := os.Pipe()
	must(t, err)
	defer writer.Close()
	must(t, reader.Close())
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env, child.Stdout = append(os.Environ(), isChild+"=1"), writer
	if err := child.Run(); child.ProcessState == nil || !child.ProcessState.Exited() {
		t.Fatal(err)
	}
}
