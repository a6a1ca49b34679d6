package supervision

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

// remedy waits for the first advice about a flag, and returns its two forms as words for a shell.
func (s *server) remedy(flag string) (option, variable string) {
	s.t.Helper()
	s.waitForOutput(flag)
	output := s.Output()
	match := regexp.MustCompile(`(` + flag + `\S+) \(or ([A-Z_]+=\S+)\)`).FindStringSubmatch(output)
	if match == nil {
		s.t.Fatalf("no remedy has %s and its variable:\n%s", flag, output)
	}
	return match[1], match[2]
}

// inShell returns a command that runs argv with the given variables before it and options after it.
func inShell(variables string, argv []string, options string) []string {
	return append([]string{"sh", "-c", fmt.Sprintf(`%s exec "$@" %s`, variables, options), "sh"}, argv...)
}

// browse returns the status of a request from a page.
func browse(t *testing.T, method, url, host, origin string) int {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader("{}"))
	must(t, err)
	r.Host = host
	r.Header = http.Header{"User-Agent": {"Mozilla/5.0"}, "Accept-Language": {"en"}, "Origin": {origin}}
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(r)
	must(t, err)
	defer response.Body.Close()
	return response.StatusCode
}

// peerAddress returns the peer address in the flags of a member.
func peerAddress(flags []string) string {
	i := slices.IndexFunc(flags, func(flag string) bool { return strings.HasPrefix(flag, "--listen-peer-urls=") })
	return strings.TrimPrefix(flags[i], "--listen-peer-urls=http://")
}

func TestAdviceAboutWebPagesAdmitsThem(t *testing.T) {
	t.Parallel()
	const refused, admitted = "[200 403 421 421 421 200]", "[200 200 200 200 421 200]"
	first := freePorts(t, 2)
	client, console := ports.Loopback(first), ports.Loopback(first+1)
	statuses := func(t *testing.T) string {
		api := "http://" + client + "/v3/auth/status"
		return fmt.Sprint([]int{
			browse(t, http.MethodPost, api, client, "https://old.example"),
			browse(t, http.MethodPost, api, client, "https://new.example"),
			browse(t, http.MethodPost, api, "db.example", "http://db.example"),
			browse(t, http.MethodGet, "http://"+console+"/api/settings", "db.example", ""),
			browse(t, http.MethodPost, api, "other.example", "http://other.example"),
			browse(t, http.MethodGet, "http://"+client+"/health", "other.example", "https://uptime.example"),
		})
	}
	seed := members(t, 1, "http")[0]
	start(t, t.TempDir(), member(seed)...).expect("READY=1")
	for variable, argv := range map[string][]string{
		"ETCD_CORS":             member(members(t, 1, "http")[0], "--listen-client-urls=http://"+client, "--console-listen="+console),
		"QUARTET_UP_CORS":       up(t, "--members=1", "--client-addr="+client, "--console-addr="+console),
		"QUARTET_GATEWAYD_CORS": {program, "gatewayd", "--client-listen=" + client, "--console-listen=" + console, "--consensus=" + peerAddress(seed)},
	} {
		t.Run(argv[1], func(t *testing.T) {
			dir := t.TempDir()
			try := func(variables, options, want string) *server {
				s := start(t, dir, inShell(variables, argv, options)...)
				s.expect("READY=1")
				if got := statuses(t); got != want {
					t.Errorf("with %s %s: got %s, want %s", variables, options, got, want)
				}
				stop(s)
				return s
			}
			s := try(variable+"=https://old.example", "", refused)
			corsOption, corsVariable := s.remedy("--cors=")
			hostOption, hostVariable := s.remedy("--host-whitelist=")
			try(corsVariable+" "+hostVariable, "", admitted)
			try("", corsOption+" "+hostOption, admitted)
		})
	}
}

// As in etcd, the member ignores these flags and their variables beside a file.
func TestAdviceAboutWebPagesNamesTheKeysOfAMembersFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first := freePorts(t, 2)
	client := ports.Loopback(first)
	addresses := fmt.Sprintf("listen-client-urls: http://%s\nadvertise-client-urls: http://%[1]s\n"+
		"listen-peer-urls: http://%s\ninitial-advertise-peer-urls: http://%[2]s\n", client, ports.Loopback(first+1))
	try := func(keys, want string) string {
		must(t, os.WriteFile(filepath.Join(dir, "member.yaml"), []byte(addresses+keys), 0o600))
		s := start(t, dir, program, "member", "--config-file=member.yaml")
		s.expect("READY=1")
		api := "http://" + client + "/v3/auth/status"
		got := fmt.Sprint(browse(t, http.MethodPost, api, client, "https://old.example"), browse(t, http.MethodPost, api, client, "https://new.example"),
			browse(t, http.MethodPost, api, "db.example", "http://db.example"))
		if got != want {
			t.Errorf("with %q: got %s, want %s", keys, got, want)
		}
		stop(s)
		return s.Output()
	}
	var keys string
	for _, advice := range regexp.MustCompile(`set (\S+: '\S+') in member.yaml`).FindAllStringSubmatch(try("cors: https://old.example", "200 403 421"), -1) {
		keys += advice[1] + "\n"
	}
	try(keys, "200 200 200")
}
