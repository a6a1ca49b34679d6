package main

import (
	"bytes"
	"log/slog"
	"net"
	"runtime"
	"runtime/trace"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// tracedRounds is the number of times that each traced function blocks, unless the scheduler intervenes.
const tracedRounds = 20

func startWorkers() {
	for range tracedRounds {
		done := make(chan struct{})
		go finishWork(done)
		<-done
	}
}

func finishWork(done chan struct{}) { close(done) }

func sleepRepeatedly() {
	for range tracedRounds {
		time.Sleep(time.Millisecond)
	}
}

// echo returns when the connection is closed.
func echo(conn net.Conn) {
	for b := make([]byte, 1); ; {
		if _, err := conn.Read(b); err != nil {
			return
		}
		_, _ = conn.Write(b) // the next read fails as well
	}
}

func TestWakeUpsAreCountedByCause(t *testing.T) {
	if trace.IsEnabled() {
		t.Skip("the test is being traced")
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer listener.Close()
	client, err := net.Dial("tcp", listener.Addr().String())
	must(t, err)
	defer client.Close()
	server, err := listener.Accept()
	must(t, err)
	defer server.Close()
	go echo(server)

	var recorded bytes.Buffer
	began := time.Now()
	must(t, trace.Start(&recorded))
	defer trace.Stop()
	startWorkers()
	sleepRepeatedly()
	for b, n := make([]byte, 1), 0; n < tracedRounds; n++ {
		time.Sleep(time.Millisecond) // echo blocks in its read
		_, err := client.Write(b)
		must(t, err)
		_, err = client.Read(b)
		must(t, err)
	}
	runtime.GC()
	trace.Stop()
	ended := time.Now()

	got, err := readWakeUps(&recorded)
	must(t, err)
	if n := got.counts[wakeUp{byStage, "benchmarks.startWorkers", "benchmarks.finishWork"}]; n != tracedRounds {
		t.Errorf("%d started goroutines, want %d: %v", n, tracedRounds, got.counts)
	}
	// A goroutine does not block if its event has already happened, so these counts have no exact value.
	for _, w := range []wakeUp{
		{byStage, "benchmarks.finishWork", "benchmarks.startWorkers"},
		{byTimer, "", "benchmarks.sleepRepeatedly"},
		{byNetwork, "", "benchmarks.echo"},
	} {
		if n := got.counts[w]; n < 1 || n > 2*tracedRounds {
			t.Errorf("%v: %d wake-ups, want about %d: %v", w, n, tracedRounds, got.counts)
		}
	}
	for w := range got.counts {
		if strings.HasPrefix(w.waker, "runtime.") || strings.HasPrefix(w.woken, "runtime.") {
			t.Errorf("a wake-up of the runtime was counted: %v", w)
		}
	}
	if got.began.Before(began) || got.ended.Sub(got.began) < tracedRounds*time.Millisecond || got.began.After(ended) {
		t.Errorf("the trace lasts from %v to %v, but ran from %v to %v", got.began, got.ended, began, ended)
	}
}

func TestCountsReportsEveryInvalidFlag(t *testing.T) {
	c := defaultCounts()
	c.TargetList, c.workloads, c.Members, c.duration, c.rate = "etcd34", []string{"put"}, 1, 1500*time.Millisecond, -1
	err := c.check()
	for _, flag := range []string{"--targets", `--workloads "put"`, "--members", "--duration", "--rate"} {
		if err == nil || !strings.Contains(err.Error(), flag) {
			t.Errorf("%v does not name %s", err, flag)
		}
	}
}

func TestCountsTableSeparatesTheLeader(t *testing.T) {
	handOff := wakeUp{byStage, "a", "b"}
	var got strings.Builder
	must(t, writeCounts(&got, []countLine{
		{workload: "w", target: "compact", segments: 1, reads: 2, writes: 3, contextSwitches: 4,
			leader: map[wakeUp]float64{handOff: 5, {byTimer, "", "rare"}: 0.01}, followers: map[wakeUp]float64{handOff: 6}},
		{workload: "w", target: "split"},
	}, true))
	for _, want := range []string{
		"| w | compact | 1.0 | 2.0 | 3.0 | 4.0 | 11.0 (5.0) | 0.0 (0.0) | 0.0 (0.0) | 0.0 (0.0) |\n",
		"| w | split | 0.0 | 0.0 | 0.0 | 0.0 | – | – | – | – |\n",
		"the leader:\n\n      5.00  stage    a -> b\n\n",
	} {
		if !strings.Contains(got.String(), want) {
			t.Errorf("%q is missing from\n%s", want, &got)
		}
	}
}

func TestCountsOfAPut(t *testing.T) {
	tier.Long.Require(t)
	if runtime.GOOS != "linux" {
		t.Skip("the counts require Linux")
	}
	c := defaultCounts()
	c.TargetList, c.workloads, c.Members, c.duration = "compact", []string{"put-leader"}, 2, time.Second
	lines, err := runCounts(t.Context(), c, slog.New(slog.DiscardHandler))
	must(t, err)
	l := lines[0]
	// With two members, each put needs an append and its acknowledgement. The client's connection adds to the
	// writes but not to the segments.
	if l.segments < 2 || l.writes < l.segments+1 || l.reads < 2 || l.contextSwitches < 1 {
		t.Errorf("implausible counts of the kernel: %+v", l)
	}
	if total(l.leader, byGRPC) < 1 || total(l.leader, byNetwork) == 0 || total(l.followers, byNetwork) == 0 {
		t.Errorf("implausible counts of the traces: %+v", l)
	}
}
