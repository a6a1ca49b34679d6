package cli

import (
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

func TestMistakesGetHints(t *testing.T) {
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	dir := filepath.Join(t.TempDir(), "data")
	for line, want := range map[string]string{
		"put key value":       `run "etcdctl put"`,
		"up --datadir x":      "did you mean --data-dir?",
		"member --data-dri x": "did you mean --data-dir?",
		"status --nonsense":   `"quartet status --help"`,
		"up -members=3":       "did you mean --members?",
		"--name m1":           `"quartet member"`,
		"snapshot sav x":      "did you mean save?",
		"member lst":          "did you mean list?",
		"up 3":                "too many arguments; usage: quartet up [flags]",
		"snapshot save":       "an argument is missing; usage: quartet snapshot save FILE",
		"snapshot save --key": "flag needs an argument",
		"member add m4":       "--peer-urls is required",
		"status db1":          `"db1" is not an endpoint`,
		"top 127.0.0.1:1 --endpoints 127.0.0.1:2":                                     "given twice",
		"member remove m1 127.0.0.1:1":                                                "did you mean --endpoints=127.0.0.1:1?",
		"up --members 1 --data-dir " + dir + " --client-addr " + busy.Addr().String(): "choose other ports",
	} {
		root, args := command(), strings.Fields(line)
		root.SetArgs(args)
		cmd, err := root.ExecuteC()
		if err == nil || !strings.Contains(withHint(cmd, args, err).Error(), want) {
			t.Errorf("%s: got %v, want a hint with %s", line, err, want)
		}
	}
	if _, err := os.Stat(dir); err == nil {
		t.Error("a start on a busy port has created its data directory")
	}
}

func TestStatusSortsMembersAndShowsNoFiguresOfADeadOne(t *testing.T) {
	var out strings.Builder
	err := writeStatus(&out, judged(&gatewaypb.Cluster{Keys: 1, Leases: 1, Members: []*gatewaypb.Member{
		{Name: "b", Role: "leader", Engine: "badger", Lessor: true}, {Name: "a", Role: "follower", Trouble: "not responding"},
	}}), "table")
	if err != nil || !regexp.MustCompile(`1 key, 1 lease\n\n.*\na +- +down( +-){2} +not responding\nb .*\n\n.*\na( +-){6}\nb +badger `).MatchString(out.String()) {
		t.Fatalf("%v:\n%s", err, &out)
	}
}
