package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
)

// Checker answers what health checks ask, without anybody's permission.
type Checker interface {
	// Alarms are those that are raised, of all members.
	Alarms(context.Context) ([]*etcdserverpb.AlarmMember, error)
	// HasLeader and IsLearner are about the member that the gateway speaks for.
	HasLeader() bool
	IsLearner() bool
	// MustKeepRunning reports whether a restart would interrupt the repair of the nearest store, or lose the cache of a
	// gateway that can serve without the cluster.
	MustKeepRunning(context.Context) bool
	// RestartIsUseless reports whether MustKeepRunning is true, or the gateway runs in its own process and no store serves it.
	RestartIsUseless(context.Context) bool
	// Cause returns a suffix for an error that says why requests fail, or "".
	Cause(context.Context) string
	// Unreachable returns a suffix for an error that names the addresses which the gateway cannot reach, or "".
	Unreachable() string
	// WriteStall returns why writes do not complete, or "".
	WriteStall(context.Context) string
	// CaughtUp returns an error unless the cluster can rely on the member in place of another one. The member must
	// not be a pending voter, and its store must reach the position of a linearizable read. If read is zero, CaughtUp
	// obtains a read index.
	CaughtUp(ctx context.Context, read rpc.Reached) error
	// HasLessor reports whether a primary lessor responds within the time of a request.
	HasLessor(context.Context) bool
	// Read reads a key within the time of a request. The position is the read index, or zero for a serializable read.
	Read(ctx context.Context, serializable bool) (rpc.Reached, error)
	// Count is told of every check: kind is health, livez or readyz.
	Count(kind, name string, ok bool)
}

// check is one of /livez and /readyz.
type check struct {
	name string
	run  func(*probe, context.Context) error
}

// probe is one request to /livez or /readyz.
type probe struct {
	Checker
	read rpc.Reached // of the linearizable read; zero unless that check has passed
}

type checks struct{ Checker }

func (c checks) handle(mux *http.ServeMux) {
	mux.HandleFunc("/health", c.serveHealth)
	c.handleKind(mux, "livez", check{"serializable_read", (*probe).alive})
	c.handleKind(mux, "readyz",
		check{"data_corruption", (*probe).corruption},
		check{"serializable_read", (*probe).serializableRead},
		check{"linearizable_read", (*probe).linearizableRead},
		check{"non_learner", (*probe).nonLearner},
		check{"caught_up", (*probe).caughtUp},
	)
}

func (p *probe) serializableRead(ctx context.Context) error {
	_, err := p.Read(ctx, true)
	return err
}

func (p *probe) linearizableRead(ctx context.Context) (err error) {
	p.read, err = p.Read(ctx, false)
	return err
}

func (p *probe) nonLearner(context.Context) error {
	if p.IsLearner() {
		return errors.New("not supported for learner")
	}
	return nil
}

func (p *probe) caughtUp(ctx context.Context) error { return p.CaughtUp(ctx, p.read) }

// alive passes if a store serves a read, or if a restart would not help.
func (p *probe) alive(ctx context.Context) error {
	if p.RestartIsUseless(ctx) {
		return nil
	}
	return p.serializableRead(ctx)
}

func (p *probe) corruption(ctx context.Context) error {
	alarms, err := p.Alarms(ctx)
	if err != nil {
		return err
	}
	for _, a := range alarms {
		if a.Alarm == etcdserverpb.AlarmType_CORRUPT {
			return fmt.Errorf("alarm activated: %s", a.Alarm)
		}
	}
	return nil
}

// handleKind serves all checks at /kind and each at /kind/name.
func (c checks) handleKind(mux *http.ServeMux, kind string, all ...check) {
	mux.HandleFunc("/"+kind, func(w http.ResponseWriter, r *http.Request) {
		excluded := r.URL.Query()["exclude"]
		if slices.Contains(excluded, "linearizable_read") { // a probe for etcd excludes it to pass without a quorum
			excluded = append(excluded, "caught_up")
		}
		c.serveChecks(w, r, kind, slices.DeleteFunc(slices.Clone(all), func(one check) bool { return slices.Contains(excluded, one.name) }))
	})
	for _, one := range all {
		mux.HandleFunc("/"+kind+"/"+one.name, func(w http.ResponseWriter, r *http.Request) { c.serveChecks(w, r, kind, []check{one}) })
	}
}

func (c checks) serveChecks(w http.ResponseWriter, r *http.Request, kind string, run []check) {
	if !isGet(w, r) {
		return
	}
	var reasons strings.Builder
	failed := false
	p := &probe{Checker: c.Checker}
	for _, one := range run {
		err := one.run(p, r.Context())
		c.Count(kind, one.name, err == nil)
		if err != nil {
			failed = true
			fmt.Fprintf(&reasons, "[-]%s failed: %v\n", one.name, err)
		} else {
			fmt.Fprintf(&reasons, "[+]%s ok\n", one.name)
		}
	}
	if failed {
		reasons.WriteString(strings.TrimPrefix(c.Unreachable(), "; "))
		http.Error(w, reasons.String(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if _, verbose := r.URL.Query()["verbose"]; verbose {
		fmt.Fprint(w, reasons.String())
	}
	fmt.Fprint(w, "ok\n")
}

// serveHealth serves /health, which checks the alarms, the leader and a read.
func (c checks) serveHealth(w http.ResponseWriter, r *http.Request) {
	if !isGet(w, r) {
		return
	}
	query := r.URL.Query()
	reason := c.unhealthy(r.Context(), query["exclude"], query.Get("serializable") == "true")
	c.Count("health", "", reason == "")
	writeHealth(w, reason)
}

// writeHealth writes the response of /health. An empty reason means healthy.
func writeHealth(w http.ResponseWriter, reason string) {
	body, _ := json.Marshal(struct { // strings always have an encoding
		Health string `json:"health"`
		Reason string `json:"reason"`
	}{fmt.Sprint(reason == ""), reason})
	if reason != "" {
		http.Error(w, string(body), http.StatusServiceUnavailable)
		return
	}
	w.Write(body)
}

// unhealthy returns the first reason why /health fails, or "". The serializable form is a liveness probe, so it
// passes if a restart would do harm. Only the other form needs writes and a lessor. /readyz needs neither, because
// the gateway still serves reads.
func (c checks) unhealthy(ctx context.Context, excluded []string, serializable bool) string {
	if serializable && c.MustKeepRunning(ctx) {
		return ""
	}
	alarms, err := c.Alarms(ctx)
	if err != nil {
		return "RANGE ERROR:" + err.Error() + c.Cause(ctx) + c.Unreachable()
	}
	for _, a := range alarms {
		if !slices.Contains(excluded, a.Alarm.String()) {
			return "ALARM " + a.Alarm.String()
		}
	}
	if !serializable && !c.HasLeader() {
		return "RAFT NO LEADER"
	}
	lessorOK := make(chan bool, 1)
	if !serializable { // the request travels with that for the read index, so the leader's process wakes once
		go func() { lessorOK <- slices.Contains(excluded, "NOLESSOR") || c.HasLessor(ctx) }()
	}
	read, err := c.Read(ctx, serializable)
	if err != nil {
		return "RANGE ERROR:" + err.Error() + c.Cause(ctx) + c.Unreachable()
	}
	if serializable {
		return ""
	}
	stall := c.WriteStall(ctx) // after the read, which may have waited for a new leader
	if stall != "" && !slices.Contains(excluded, "NOWRITES") {
		return "NOWRITES:" + stall
	}
	err = c.CaughtUp(ctx, read)
	if err != nil {
		return "NOT CAUGHT UP:" + err.Error() + c.Unreachable()
	}
	ok := <-lessorOK
	if !ok {
		return "NOLESSOR:keep-alives fail, and leases and locks do not expire" + c.Unreachable()
	}
	return ""
}
