package browser

import (
	"cmp"
	"log/slog"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

const (
	// After the first loggedAtOnce refusals of a kind, the log gets one in each logInterval.
	loggedAtOnce = 3
	logInterval  = 10 * time.Second
	// loggedBytesMax limits each text of a client in the log.
	loggedBytesMax = 300
)

// listable matches the host names and origins that a remedy may repeat. It excludes "*" and ",", with which a client
// could make the operator allow more than that client.
var listable = regexp.MustCompile(`^([\w+.-]{1,32}://)?[\w.:\[\]-]{1,260}$`)

// Refusals responds to refused requests, and logs them, because a browser hides the response from the user.
type Refusals struct {
	log            *slog.Logger
	hostWhitelist  []string
	hosts, origins rate.Sometimes
}

// NewRefusals returns the Refusals of a gateway with the given --host-whitelist. A nil log stands for the default.
func NewRefusals(log *slog.Logger, hostWhitelist []string) *Refusals {
	if len(hostWhitelist) == 0 {
		hostWhitelist = []string{"*"}
	}
	return &Refusals{
		log:           cmp.Or(log, slog.Default()),
		hostWhitelist: hostWhitelist,
		hosts:         rate.Sometimes{First: loggedAtOnce, Interval: logInterval},
		origins:       rate.Sometimes{First: loggedAtOnce, Interval: logInterval},
	}
}

// Host refuses a request for an unknown host name.
func (f *Refusals) Host(w http.ResponseWriter, r *http.Request, name string) {
	text := "the host name is unknown here, so it may belong to another web site (DNS rebinding); use TLS"
	if listable.MatchString(name) {
		text += ", or if the name is yours, set " + adviseAdding("host-whitelist", f.hostWhitelist, name)
	}
	f.refuse(w, r, &f.hosts, http.StatusMisdirectedRequest, text)
}

// Origin refuses a request from an origin that the list cors lacks. Any site can hide behind the origin "null", so the
// remedy never allows that one.
func (f *Refusals) Origin(w http.ResponseWriter, r *http.Request, cors []string) {
	origin := r.Header.Get("Origin")
	remedy := "serve the page over HTTP instead of from a file, and add its origin to --cors"
	if origin != "null" && listable.MatchString(origin) {
		remedy = "if the page is yours, set " + adviseAdding("cors", cors, origin)
	}
	f.refuse(w, r, &f.origins, http.StatusForbidden, "requests from other web sites are refused; "+remedy)
}

// ConsoleWrite refuses a write whose origin is not the console's.
func (f *Refusals) ConsoleWrite(w http.ResponseWriter, r *http.Request) {
	f.refuse(w, r, &f.origins, http.StatusForbidden,
		"the console accepts writes only from its own page; a proxy in front of it must pass the headers Host and Origin on unchanged")
}

// adviseAdding returns the setting of a flag that keeps its list, and adds an element.
func adviseAdding(flag string, list []string, added string) string {
	return settings.Advice(flag, strings.Join(slices.Concat(list, []string{added}), ","))
}

func (f *Refusals) refuse(w http.ResponseWriter, r *http.Request, limit *rate.Sometimes, status int, text string) {
	limit.Do(func() {
		f.log.Warn("refused an HTTP request: "+text, "client", r.RemoteAddr,
			"host", keytext.Shorten([]byte(r.Host), loggedBytesMax), "origin", keytext.Shorten([]byte(r.Header.Get("Origin")), loggedBytesMax))
	})
	http.Error(w, text, status)
}
