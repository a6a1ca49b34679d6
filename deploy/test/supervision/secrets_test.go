package supervision

import (
	"context"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	"go.uber.org/zap"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Every secret that the test chooses begins with one of these words. The member list of etcd's API returns advertised
// URLs unchanged.
const (
	secret       = "HUSH"
	inURL        = "INURL"
	inMemberList = "ADVERTISED"
)

const (
	sharedVariables = "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=HUSHaws AWS_SESSION_TOKEN=HUSHsession " +
		"HTTP_PROXY=http://u:HUSHproxy@MOCK HTTPS_PROXY=http://u:HUSHproxy@MOCK OTEL_EXPORTER_OTLP_HEADERS=key=HUSHotel "
	clientSide = " --log-level=debug --enable-pprof=true --console-listen=http://ADDR2 --audit-log-file=audit --bcrypt-cost=4 " +
		"--warning-unary-request-duration=1ns --warning-apply-duration=1ns --listen-metrics-urls=http://ADDR3 " +
		"--advertise-client-urls=http://u:ADVERTISEDclient@ADDR0 "
	memberSecrets = clientSide + "--heartbeat-interval=20 --election-timeout=200 --listen-client-urls=http://u:INURLlisten@ADDR0 " +
		"--listen-peer-urls=http://u:INURLlisten@ADDR1 --initial-advertise-peer-urls=http://u:ADVERTISEDpeer@ADDR1 " +
		"--initial-cluster=default=http://u:ADVERTISEDpeer@ADDR1 --data-dir=data --distributed-tracing-address=http://u:INURLtrace@MOCK " +
		"--discovery=http://MOCK/HUSHpath --discovery-token=HUSHtoken --discovery-password=HUSHdiscovery --discovery-user=u:HUSHuser " +
		"--discovery-proxy=http://u:HUSHproxy@MOCK --discovery-endpoints=http://u:HUSHendpoint@MOCK "
	natsSecrets = " --nats=nats://u:INURLnats@ADDR4,nats://INURLtoken@ADDR4,u:INURLbare@ADDR4 "
)

var flagWithValue = regexp.MustCompile(`--([a-z-]+)=(\S+) `)

// deployments are the command lines of servers. The last process of each serves the clients.
var deployments = map[string][]string{
	"flags": {"quartet member" + memberSecrets + serverPair + peerPair + "-discovery-password HUSHseparate --root-password-file=password " +
		"--auth-token=jwt,sign-method=HS256,priv-key=shared --discovery-key=peer.key --client-key-file=peer.key --peer-client-key-file=peer.key"},
	"variables": {asVariables(memberSecrets) + "QUARTET_MEMBER_ROOT_PASSWORD=HUSHroot ETCD_ROOT_PASSWORD=HUSHroot ETCD_PASWORD=HUSHtypo quartet member"},
	"file":      {"ETCD_ROOT_PASSWORD_FILE=password quartet member --config-file=member.yaml --discovery-password=HUSHbeside"},
	"daemons": {
		"quartet nats --log-level=debug --listen=ADDR4" + roleFiles("nats"),
		"quartet consensusd --log-level=debug --name=m --data-dir=data --listen=ADDR1 --metrics-listen=ADDR7 " +
			"--member=name=m,peer=http://u:ADVERTISEDpeer@ADDR1,store=ADDR5,lease=ADDR6" + roleFiles("consensusd"),
		"quartet stored --log-level=debug --name=s --data-dir=store --listen=ADDR5 --metrics-listen=ADDR8 --member-consensus=ADDR1" + natsSecrets + roleFiles("stored"),
		"quartet leased --log-level=debug --listen=ADDR6 --metrics-listen=ADDR9 --consensus=ADDR1 --store=ADDR5" + roleFiles("leased"),
		"QUARTET_GATEWAYD_ROOT_PASSWORD=HUSHroot quartet gatewayd --consensus=ADDR1 --client-listen=ADDR0 --trace-addr=MOCK " +
			"--auth-token=jwt,sign-method=ES256,priv-key=peer.key" + clientSide + natsSecrets + roleFiles("gatewayd"),
	},
}

// failures are command lines that end with an error.
var failures = []string{
	"quartet status --endpoints=http://u:HUSHendpoint@ADDR0 --user=root:HUSHwrong",
	"quartet doctor --endpoints=http://u:HUSHendpoint@ADDR0 --user=root:HUSHwrong",
	"QUARTET_USER=root:HUSHwrong quartet usage --endpoints=ADDR0",
	"quartet migrate --data-dir=new --from-endpoints=http://u:HUSHendpoint@ADDR0 --user=root:HUSHwrong",
	"quartet backup run --to=backup --endpoints=ADDR0 --user=root --password=HUSHwrong",
	"quartet backup run --to=backup --endpoints=ADDR0 --encrypt-to=age",
	"quartet backup verify --identity-file=age --from=" + mockBucket,
	"quartet backup verify --identity-file=password --from=backup",
	"quartet backup list --from=s3://id:HUSH/bucket@bucket?endpoint=http://MOCK",
	"quartet backup list --from=s3://bucket?endpoint=http://id:HUSHbucket@MOCK",
	"AWS_ACCESS_KEY_ID= AWS_SECRET_ACCESS_KEY= AWS_SHARED_CREDENTIALS_FILE=password quartet backup list --from=" + mockBucket,
	"quartet member add n --endpoints=ADDR0 --user=app:HUSHapp --peer-urls=http://u:HUSHpeer@MOCK",
	"quartet status ADDR0 --cacert=peer.key --cert=peer.key --key=peer.key",
	plainMember + "--self-heal --restore-from=backup --restore-identity-file=password",
	plainMember + "--listen-client-http-urls=ftp://u:HUSHlisten@MOCK",
	lonelyGateway + "--nats=nats://HUSHtoken@127.0.0.1:port",
	lonelyGateway + "--auth-token=jwt,sign-method=RS256,priv-key=shared",
}

// noSecrets are the flags whose names only look like those of secrets.
const noSecrets = "--adapt-client-urls --auth-token-ttl --cluster-token --initial-cluster-token --rejoin-token --key-size --proxy"

func TestEverySecretSettingHasARow(t *testing.T) {
	rows := slices.Clone(failures)
	for _, lines := range deployments {
		rows = append(rows, lines...)
	}
	covered := strings.Fields(noSecrets + " " + strings.ReplaceAll(strings.Join(rows, " "), "=", " "))
	// The tests of the package cli keep these pages complete.
	reference := read(t, "../../../docs/reference/flags.md") + read(t, "../../../docs/reference/compatibility.md")
	suspicious := regexp.MustCompile(`(?i)pass|secret|token|credential|identity|key\b|(user|urls?|endpoints?|proxy|nats)$`)
	for _, match := range regexp.MustCompile("`(--[a-z0-9-]+)`|\\$([A-Z_]+)").FindAllStringSubmatch(reference, -1) {
		name := match[1] + match[2]
		if suspicious.MatchString(name) && !slices.Contains(covered, name) {
			t.Errorf("add %s to deployments, failures or noSecrets", name)
		}
	}
}

func asVariables(flags string) (variables string) {
	for _, flag := range flagWithValue.FindAllStringSubmatch(flags, -1) {
		assignment := strings.ToUpper(strings.ReplaceAll(flag[1], "-", "_")) + "=" + flag[2] + " "
		variables += "ETCD_" + assignment + "QUARTET_MEMBER_" + assignment
	}
	return variables
}

// search looks for the secrets of one deployment.
type search struct {
	site
	secrets []string
}

func (s *search) check(source, text string, permitted ...string) {
	s.t.Helper()
	for _, word := range s.secrets {
		at := strings.Index(text, word)
		if at >= 0 && !slices.Contains(permitted, word) {
			s.t.Errorf("%.70s reveals %q", source, text[max(0, at-100):min(len(text), at+60)])
		}
	}
}

func TestNoOutputRevealsASecret(t *testing.T) {
	t.Parallel()
	for name, lines := range deployments {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &search{newSite(t), []string{secret, inURL, inMemberList, "$2a$"}}
			s.writeFiles()
			var servers []*server
			for _, line := range lines {
				s.check("--print-config", s.succeed(sharedVariables+line+" --print-config"))
				servers = append(servers, s.start(sharedVariables+line))
			}
			for _, process := range servers {
				process.expect("READY=1")
			}
			for _, token := range []string{"", s.addLimitedUser()} {
				s.checkRoutes(token, len(lines) > 1)
			}
			if name == "flags" || name == "daemons" {
				s.checkReports()
			}
			if name == "flags" {
				s.checkFailures()
			}
			for _, process := range slices.Backward(servers) {
				stop(process)
				s.check("the log", process.Output())
			}
			s.check("the audit log", s.read("audit"))
			s.check("log inspect", s.succeed("quartet log inspect --data-dir=data"))
		})
	}
}

func (s *search) writeFiles() {
	//lint:ignore SA1019 Existing backups have X25519 keys.
	identity, err := age.GenerateX25519Identity()
	must(s.t, err)
	s.write("age", identity.String())
	s.write("password", "HUSHroot\n")
	s.write("shared", "HUSHjwt")
	s.write("member.yaml", s.words.Replace(flagWithValue.ReplaceAllString(memberSecrets[1:], "$1: $2\n"))+"discovery-config: {auth: {password: HUSHnested}}")
	s.secrets = append(s.secrets, identity.String()[20:])
	for _, name := range strings.Fields("server peer nats consensusd stored leased gatewayd") {
		s.secrets = append(s.secrets, strings.Split(s.read(name+".key"), "\n")[1])
	}
}

// addLimitedUser returns the token of a new user without roles.
func (s *search) addLimitedUser() string {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	root, err := clientv3.New(clientv3.Config{Context: ctx, Endpoints: []string{s.words.Replace("ADDR0")}, Username: "root", Password: "HUSHroot", Logger: zap.NewNop()})
	must(s.t, err)
	defer root.Close()
	_, err = root.Put(ctx, "key", "HUSHvalue")
	must(s.t, err)
	_, err = root.UserAdd(ctx, "app", "HUSHfirst")
	must(s.t, err)
	_, err = root.UserChangePassword(ctx, "app", "HUSHapp")
	must(s.t, err)
	login, err := root.Authenticate(ctx, "app", "HUSHapp")
	must(s.t, err)
	s.secrets = append(s.secrets, login.Token)
	return login.Token
}

func (s *search) checkRoutes(token string, separate bool) {
	routes := map[string]string{
		"GET ADDR0/":             "metrics health version livez?verbose readyz?verbose debug/vars debug/pprof/",
		"GET ADDR0/debug/pprof/": "cmdline goroutine?debug=2 heap?debug=1",
		"POST ADDR0/v3/":         "cluster/member/list maintenance/status maintenance/snapshot auth/status auth/authenticate auth/user/get auth/user/list",
		"GET ADDR2/api/":         "cluster leases tree load usage access settings key?key=key value?key=key search?q=key",
		"POST ADDR2/api/":        "login",
		"GET ADDR3/":             "metrics health",
	}
	if separate {
		routes["GET "] = "ADDR7/metrics ADDR8/metrics ADDR9/metrics"
	}
	for group, paths := range routes {
		method, prefix, _ := strings.Cut(group, " ")
		for path := range strings.FieldsSeq(paths) {
			body := s.fetch(method, "http://"+s.words.Replace(prefix+path), token)
			if path == "cluster/member/list" {
				s.check(group+path, body, inMemberList)
			} else {
				s.check(group+path, body)
			}
		}
	}
}

func (s *search) fetch(method, url, token string) string {
	request, err := http.NewRequestWithContext(s.t.Context(), method, url, strings.NewReader(`{"name":"app","password":"HUSHwrong"}`))
	must(s.t, err)
	request.Close = true
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	response, err := (&http.Client{Timeout: patience}).Do(request)
	must(s.t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	must(s.t, err)
	if response.StatusCode == http.StatusNotFound {
		s.t.Errorf("%s is no route", url)
	}
	return string(body)
}

func (s *search) checkReports() {
	for _, user := range []string{"", "app:HUSHapp", "root:HUSHroot"} {
		for _, report := range []string{"status", "status -w json", "doctor -w json", "top --once", "usage", "member list"} {
			out, err := s.run("quartet " + report + " --endpoints=http://u:HUSHendpoint@ADDR0 --user=" + user)
			s.check(report, out)
			if err != nil && strings.HasPrefix(user, "root") && report == "usage" {
				s.t.Errorf("the reports do not reach the cluster: %s", out)
			}
		}
	}
}

func (s *search) checkFailures() {
	fail := func(line string, more ...string) {
		out, err := s.run(sharedVariables+line, more...)
		if err == nil || strings.Contains(out, "unknown flag") {
			s.t.Errorf("%s: %v\n%s", line, err, out)
		}
		s.check(line, out)
	}
	for _, line := range failures {
		fail(line)
	}
	// A key in place of its path.
	key := s.read("server.key")
	fail(secureMember+peerPair+"--cert-file=server.crt --key-file", key)
	fail(lonelyGateway, "--auth-token=jwt,sign-method=ES256,priv-key="+key)
	fail("quartet doctor ADDR0 --cert=server.crt --key", key)
	fail("quartet status ADDR0 --cert=server.crt --key", key)
	fail("quartet backup verify --from=backup --identity-file", s.read("age"))
}

func TestTypingMistakeRevealsNoSecret(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	for line, want := range map[string]string{
		"quartet status -user=root:hunter2":               "did you mean --user",
		lonelyGateway + "--nats=nats://u:hunter2,x@ADDR3": "percent-encode",
	} {
		out, _ := s.run(line)
		if strings.Contains(out, "hunter2") || !strings.Contains(out, want) {
			t.Errorf("%s: %s", line, out)
		}
	}
}
