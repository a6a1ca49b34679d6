package acceptance

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

// What a badBus does to a message.
const (
	lost = iota
	twice
	afterTheNext
	withOldOnes
	late
	cutOff // with its connection
	busFaults
)

const (
	busFaultsPercent = 30
	busLateness      = 30 * time.Millisecond
	busPastMax       = 20 // messages that may come again
	// busCrawl is more than lies between the messages of an idle store, and less than a
	// gateway takes for silence: it falls behind without noticing.
	busCrawl = 200 * time.Millisecond
)

// badBus stands between gateways and NATS, and does to what they are told all that a bus may
// do. It knows as much of NATS' protocol as tells one message from the next.
type badBus struct {
	t      *testing.T
	server string
	done   [busFaults]atomic.Int64
	// crawls: it loses nothing, and holds up each message for busCrawl.
	crawls atomic.Bool
}

// newBadBus returns one that runs until the test ends, and its address.
func newBadBus(t *testing.T, server string) (*badBus, string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b := &badBus{t: t, server: server}
	var relays sync.WaitGroup
	relays.Go(func() {
		for seed := uint64(1); ; seed++ {
			conn, err := l.Accept()
			if err != nil { // closed
				return
			}
			relays.Go(func() { b.relay(conn, rand.New(rand.NewPCG(seed, 0))) })
		}
	})
	t.Cleanup(func() { l.Close(); relays.Wait() })
	return b, l.Addr().String()
}

// relay ends when either side does.
func (b *badBus) relay(gateway net.Conn, random *rand.Rand) {
	defer gateway.Close()
	server, err := net.DialTimeout("tcp", b.server, testWithin)
	if err != nil {
		return // NATS is down
	}
	defer server.Close()
	stop := context.AfterFunc(b.t.Context(), func() { gateway.Close(); server.Close() })
	defer stop()
	var asking sync.WaitGroup
	defer asking.Wait()
	defer gateway.Close()
	asking.Go(func() {
		_, _ = io.Copy(server, gateway)
		server.Close()
	})
	b.tell(gateway, bufio.NewReader(server), random)
}

func (b *badBus) tell(gateway io.Writer, server *bufio.Reader, random *rand.Rand) {
	var past [][]byte
	var held []byte
	for {
		frame, isMessage, err := readFrame(server)
		if err != nil {
			return
		}
		send := [][]byte{frame}
		if isMessage && b.crawls.Load() {
			<-time.After(busCrawl)
		} else if isMessage {
			past = append(past[max(0, len(past)-busPastMax):], frame)
			if random.IntN(100) < busFaultsPercent {
				fault := random.IntN(busFaults)
				b.done[fault].Add(1)
				switch fault {
				case lost:
					continue
				case twice:
					send = append(send, frame)
				case afterTheNext:
					if held == nil {
						held = frame
						continue
					}
				case withOldOnes:
					send = append(send, past...)
				case late:
					<-time.After(busLateness)
				case cutOff:
					return
				}
			}
			if held != nil {
				send, held = append(send, held), nil
			}
		}
		for _, f := range send {
			if _, err := gateway.Write(f); err != nil {
				return
			}
		}
	}
}

// readFrame reads a line, and what follows it if it announces a message.
func readFrame(r *bufio.Reader) (frame []byte, isMessage bool, err error) {
	line, err := r.ReadBytes('\n')
	if err != nil || !strings.HasPrefix(string(line), "MSG ") {
		return line, false, err
	}
	words := strings.Fields(string(line))
	size, err := strconv.Atoi(words[len(words)-1])
	if err != nil {
		return nil, false, fmt.Errorf("NATS said %q: %w", line, err)
	}
	frame = append(line, make([]byte, size+len("\r\n"))...)
	_, err = io.ReadFull(r, frame[len(line):])
	return frame, true, err
}

// checkReads reads the ledger's keys at one endpoint until the test's writers stop. What was
// acknowledged before a linearizable read began must be in it, and neither kind of read may
// go back.
func (l *ledger) checkReads(endpoint string, serializable bool) {
	cl, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	if err != nil {
		l.t.Error(err)
		return
	}
	defer cl.Close()
	var opts []clientv3.OpOption
	if serializable {
		opts = append(opts, clientv3.WithSerializable())
	}
	seen, revision := make(map[string]int64), int64(0)
	for i := 0; ; i++ {
		select {
		case <-l.stop:
			return
		case <-l.t.Context().Done(): // it has failed
			return
		case <-time.After(busLateness / 3):
		}
		key := l.key(i % ledgerWriters)
		l.mu.Lock()
		acked := l.mu.newest[key]
		l.mu.Unlock()
		ctx, cancel := context.WithTimeout(l.t.Context(), writeWithin)
		resp, err := cl.Get(ctx, key, opts...)
		cancel()
		if l.t.Context().Err() != nil {
			return
		}
		if err != nil {
			l.t.Errorf("read at %s, serializable %t: %v", endpoint, serializable, err)
			return
		}
		var value int64
		if len(resp.Kvs) == 1 {
			if value, err = strconv.ParseInt(string(resp.Kvs[0].Value), 10, 64); err != nil {
				l.t.Error(err)
			}
		}
		if !serializable && value < acked {
			l.t.Errorf("%s: %s=%d was read at %s after %d was acknowledged", key, key, value, endpoint, acked)
		}
		if value < seen[key] || resp.Header.Revision < revision {
			l.t.Errorf("%s, serializable %t: %s=%d at %d was read after %d at %d", endpoint, serializable, key, value, resp.Header.Revision, seen[key], revision)
		}
		seen[key], revision = value, resp.Header.Revision
	}
}

// TestBadBus: with a bus that loses, repeats, reorders, delays and cuts off, and with stores
// and NATS that end and start again, every watcher sees every revision once and in order, no
// read is stale, and no write fails.
func TestBadBus(t *testing.T) {
	t.Parallel()
	onFaultTargets(t, func(t *testing.T, tg *target) {
		ctx := slowContext(t)
		bad, bus := newBadBus(t, tg.address("nats"))
		var endpoints []string
		for i := range 2 {
			port, err := ports.Free(1)
			if err != nil {
				t.Fatal(err)
			}
			endpoints = append(endpoints, ports.Loopback(port))
			tg.addGateway(t, fmt.Sprintf("misled-%d", i+1), "--nats=nats://"+bus, "--client-listen="+endpoints[i])
			waitGateway(t, "http://"+endpoints[i], nil)
		}
		l := openLedgerAt(t, tg, endpoints)
		var readers sync.WaitGroup
		for _, ep := range endpoints {
			for _, serializable := range []bool{false, true} {
				readers.Go(func() { l.checkReads(ep, serializable) })
			}
		}
		for _, name := range []string{"stored-1", "nats", "stored-2", ""} {
			before := bad.counts()
			l.waitFor(t, "every fault of the bus to happen again", func() bool {
				for fault, n := range bad.counts() {
					if n < before[fault]+2 {
						return false
					}
				}
				return true
			})
			if name != "" {
				if err := tg.Kill(ctx, name); err != nil {
					t.Fatal(err)
				}
				l.waitWrites(t)
				if err := tg.Restart(name); err != nil {
					t.Fatal(err)
				}
				if err := tg.WaitHealthy(ctx, name); err != nil {
					t.Fatal(err)
				}
			}
			l.waitWrites(t)
			l.waitWatchers(t)
		}
		if failed := l.failed(); len(failed) > 0 {
			t.Errorf("%d writes failed although every gateway lived: %v", len(failed), failed)
		}
		l.close()
		readers.Wait()
		for _, ep := range endpoints {
			hits, misses, pulls := series(t, ep, "quartet_gatewayd_cache_hits_total"), series(t, ep, "quartet_gatewayd_cache_misses_total"), series(t, ep, "quartet_gatewayd_bus_pulls_total")
			t.Logf("%s: %.0f reads from memory, %.0f from a store; a store was asked for news %.0f times", ep, hits, misses, pulls)
			if hits == 0 || pulls == 0 {
				t.Errorf("%s read nothing from memory, or missed nothing", ep)
			}
		}
		t.Logf("lost, twice, after the next, with old ones, late, cut off: %v", bad.counts())
	}, harness.Split)
}

func (b *badBus) counts() (n [busFaults]int64) {
	for i := range n {
		n[i] = b.done[i].Load()
	}
	return n
}
