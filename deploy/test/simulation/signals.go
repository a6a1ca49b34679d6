package simulation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

const (
	// noticedWithin is how long a fault may stay unreported, and how long a report may outlast the recovery.
	noticedWithin = 20 * time.Second
	// probeWithin limits a probe or a report. It is longer than any limit of a gateway.
	probeWithin = 15 * time.Second
	// probes is the number of equal results that make a lasting state.
	probes = 3
)

// signals is what one endpoint does and reports at about one time. A nil error means success.
type signals struct {
	service, health, live, status error
	pages, tickets                []*gatewaypb.Finding
	summary                       *gatewaypb.Cluster
}

// checkSignals starts lasting faults on any number of members. At each endpoint, /health and the status must then agree with
// what a client experiences. After the faults, everything must be green.
//
// Outcomes is the only method that hangs by itself here. No probe of a gateway covers Follow or History.
func (o *operator) checkSignals() {
	n := &nemesis{o.world, o.r}
	var struck machines
	var undos []func()
	degraded := false
	faults := pick(o.r, 0, 1, 1, 1, 2, 2)
	if faults == 0 && len(o.currentMembers()) > 1 {
		struck = o.shuffled()[:2]
		undos = append(undos, n.cut("no link to "+struck[1].name, struck[0], func(r route) bool { return struck.has(r.from) && struck.has(r.to) }))
		degraded = true
	}
	if o.settings.Split && faults < 2 && o.r.IntN(5) == 0 {
		undos = append(undos, n.hangOutcomes())
	}
	for range faults {
		targets := o.sameDaemons()
		fault := pick(o.r, n.cutOneWay, n.partition, n.stallDisk, n.fillDisk, n.hangAllCalls)
		if o.r.IntN(2) == 0 {
			fault = pick(o.r, n.kill, n.pause, n.cutOff)
			degraded = len(o.currentMembers()) > 1
		}
		struck = append(struck, targets...)
		undos = append(undos, targets.apply(fault))
	}
	var checking sync.WaitGroup
	for _, m := range slices.Concat(o.currentMembers(), o.gateways) {
		checking.Go(func() { o.compareSignals(m, degraded, slices.Contains(struck, m.gateway)) })
	}
	checking.Wait()
	for _, undo := range undos {
		undo()
	}
	o.deadline = time.Now().Add(serviceWithin)
	o.waitIntact()
	o.waitGreen()
}

// sameDaemons returns the consensusd, the store or the lessor of some members.
func (o *operator) sameDaemons() (targets machines) {
	daemon := o.r.IntN(3)
	for _, m := range some(o.r, o.shuffled()...) {
		targets = append(targets, machines{m.member, m.store, m.lessor}[daemon])
	}
	return targets
}

// compareSignals fails if several probes in a row show the same disagreement at an endpoint.
func (w *world) compareSignals(m *machine, degraded, struck bool) {
	client := w.newClient(m)
	defer client.Close()
	for end := time.Now().Add(noticedWithin); time.Now().Before(end); time.Sleep(time.Second) {
		_ = probe(client, m.name) // some faults have no effect without requests
	}
	seen := map[string]int{}
	for range probes {
		s := w.readSignals(m, client)
		s.service = probe(client, m.name)
		w.journal.count(fmt.Sprintf("the signals are compared while served=%t", s.service == nil))
		for wrong, holds := range map[string]bool{
			"fails clients, but passes /health":           s.service != nil && s.health == nil,
			"fails clients, but its status has no page":   s.service != nil && s.status == nil && len(s.pages) == 0,
			"serves clients, but its status has a page":   s.service == nil && slices.ContainsFunc(s.pages, w.isFalsePage),
			"reports nothing about lost redundancy":       degraded && s.status == nil && len(s.pages)+len(s.tickets) == 0,
			"has no status because of another's fault":    !struck && s.status != nil,
			"fails /livez because of another one's fault": !struck && s.live != nil,
		} {
			if holds {
				seen[wrong]++
			}
			if seen[wrong] == probes {
				w.fail("%s %s: %v%s", m, wrong, s, w.describe())
			}
		}
		time.Sleep(time.Second)
	}
}

// isFalsePage reports whether a page is wrong while clients are served. A lessor without outcomes rightly pages early,
// because it expires leases only until the window of its session is full.
func (w *world) isFalsePage(page *gatewaypb.Finding) bool {
	hidesOutcomes := func(m *machine) bool {
		h := m.store.hang.Load()
		return h != nil && slices.Contains(h.callers, m.lessor)
	}
	return !slices.ContainsFunc(w.currentMembers(), hidesOutcomes) || !diagnosis.NoLessor.Is(page)
}

// waitGreen fails unless each endpoint of an intact cluster soon passes /health, reports no page or ticket, and has the verdict
// Healthy. Endpoints in the same term must name the same leadership, or the status would report two quorums.
func (o *operator) waitGreen() {
	o.deadline = time.Now().Add(noticedWithin)
	leaderships := map[uint64]uint64{} // by term
	for _, m := range slices.Concat(o.currentMembers(), o.gateways) {
		client := o.newClient(m)
		o.until("green signals at "+m.name, func(context.Context) error {
			s := o.readSignals(m, client)
			if errors.Join(s.health, s.live, s.status) != nil || len(s.pages)+len(s.tickets) > 0 || s.summary.Verdict.Problem != "" {
				return errors.New(s.String())
			}
			known := leaderships[s.summary.Term]
			if known != 0 && known != s.summary.Leadership {
				o.fail("%s names the leadership %x instead of %x", m, s.summary.Leadership, known)
			}
			leaderships[s.summary.Term] = s.summary.Leadership
			return nil
		})
		_ = client.Close() // the error is that of a canceled context
	}
}

func (s signals) String() string {
	return fmt.Sprintf("probe: %v; /health: %v; /livez: %v; status: %v %v %v %v", s.service, s.health, s.live, s.status, s.summary.GetVerdict(), s.pages, s.tickets)
}

// readSignals omits the ticket for the killed gateway of a former member, which stays for ten minutes.
func (w *world) readSignals(m *machine, client *clientv3.Client) signals {
	s := signals{health: w.get(m, "/health"), live: w.get(m, "/livez")}
	ctx, cancel := context.WithTimeout(context.Background(), probeWithin)
	defer cancel()
	summary, err := gatewaypb.NewOverviewClient(client.ActiveConnection()).Get(ctx, &gatewaypb.GetRequest{})
	s.summary, s.status = summary, err
	for _, f := range summary.GetFindings() {
		former := func(m *machine) bool {
			return f.Subject == "gatewayd "+m.gateway.name && !slices.Contains(w.currentMembers(), m)
		}
		if f.Severity == "page" {
			s.pages = append(s.pages, f)
		} else if f.Severity == "ticket" && !slices.ContainsFunc(w.machines, former) {
			s.tickets = append(s.tickets, f)
		}
	}
	return s
}

// get returns an error unless a route of an endpoint has the status 200.
func (w *world) get(m *machine, path string) error {
	client := http.Client{Timeout: probeWithin, Transport: w.web.Transport}
	resp, err := client.Get("http://" + m.clientAddress() + path)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return errors.New(string(body))
	}
	return err
}

// probe writes, reads, watches, renews a lease and lets another lease expire.
func probe(client *clientv3.Client, key string) error {
	ctx, cancel := context.WithTimeout(context.Background(), probeWithin)
	defer cancel()
	lease, err := client.Grant(ctx, 1)
	if err != nil {
		return fmt.Errorf("grant: %w", err)
	}
	put, err := client.Put(ctx, key, "", clientv3.WithLease(lease.ID))
	if err != nil {
		return fmt.Errorf("put: %w", err)
	}
	expiries := client.Watch(ctx, key, clientv3.WithRev(put.Header.Revision), clientv3.WithFilterPut())
	_, err = client.Get(ctx, key)
	if err != nil {
		return fmt.Errorf("get: %w", err)
	}
	err = useServices(ctx, client)
	if err != nil {
		return err
	}
	expiry := <-expiries
	if len(expiry.Events) == 0 {
		return errors.Join(errors.New("the lease has not expired"), expiry.Err())
	}
	return nil
}
