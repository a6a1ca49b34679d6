package cli

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// printable has a valid command line for each command with --print-config.
var printable = []string{
	"member --data-dir=data --cors=https://a.example,https://b.example --cert-file= --peer-auto-tls --engine=pebble",
	"up --members=1 --console-addr= --cors=https://a.example",
	"consensusd --name=m --data-dir=data --member=name=m,peer=http://c:1",
	"stored --data-dir=data --member-consensus=c:1,d:1",
	"leased --consensus=c:1 --store=s:1",
	"gatewayd --cluster=c:1 --cors= --max-txn-ops=128 --name=a\nb",
	"nats",
}

// checkConfig runs a command line with --print-config. A text that is not empty becomes its configuration file.
func checkConfig(t *testing.T, line, file string) (string, error) {
	t.Helper()
	args := append(strings.Split(line, " "), "--print-config")
	if file != "" {
		err := os.WriteFile("quartet.yaml", []byte(file), 0o600)
		if err != nil {
			t.Fatal(err)
		}
		args = append(args, "--config-file=quartet.yaml")
	}
	return executeForOutput(args)
}

func TestPrintedFileSetsOnlyWhatWasSet(t *testing.T) {
	t.Chdir(t.TempDir())
	origins := regexp.MustCompile(` # (command line|quartet.yaml:\d+)`)
	settings := regexp.MustCompile(`(?m)^ *[a-z-]+: `)
	for _, line := range printable {
		printed, err := checkConfig(t, line, "")
		if err != nil || len(settings.FindAllString(printed, -1)) != strings.Count(line, " --") || !strings.Contains(printed, "# log-level: ") {
			t.Errorf("%s: %v\n%s", line, err, printed)
		}
		again, err := checkConfig(t, strings.Fields(line)[0], printed)
		if err != nil || origins.ReplaceAllString(again, "") != origins.ReplaceAllString(printed, "") {
			t.Errorf("%s: %v\n%s\nbecomes\n%s", line, err, printed, again)
		}
	}
}

func TestFileCannotOpenThePortToEverySite(t *testing.T) {
	skipIfShort(t)
	t.Chdir(t.TempDir())
	advice := regexp.MustCompile(`start with (--cors=\S+) \(or (\w+)=(\S+)\)`)
	unquote := strings.NewReplacer("'", "").Replace
	for _, line := range []string{"member --data-dir=data", "up", "gatewayd --consensus=c:1"} {
		name := strings.Fields(line)[0]
		files := []string{"cors: '*'", "cors: [https://a.example, '*']", "cors: https://a.example,*", "cors: 'null'", "<<: {cors: ['*']}"}
		if name != "member" {
			files = append(files, name+": {cors: '*'}")
		}
		for _, file := range files {
			t.Run(name+" "+file, func(t *testing.T) {
				_, err := checkConfig(t, line, file)
				if err == nil || !strings.Contains(err.Error(), "quartet.yaml:1: the key cors") {
					t.Fatalf("got %v", err)
				}
				remedy := advice.FindStringSubmatch(err.Error())
				opens := func(line, file string) string {
					printed, err := checkConfig(t, line, file)
					if err != nil || !strings.Contains(printed, "a file cannot set this value; "+remedy[0]) {
						t.Errorf("%s with %q: %v\n%s", line, file, err, printed)
					}
					return printed
				}
				opens(line+" "+unquote(remedy[1]), "log-level: info")
				printed := opens(line+" "+unquote(remedy[1]), file)
				_, err = checkConfig(t, name, regexp.MustCompile(`(?m)^warning.*`).ReplaceAllString(printed, ""))
				if err != nil {
					t.Errorf("the printed file is refused: %v", err)
				}
				t.Setenv(remedy[2], unquote(remedy[3]))
				opens(line, file)
			})
		}
		printed, err := checkConfig(t, line, "cors: [https://a.example]\nhost-whitelist: '*'")
		if err != nil || !regexp.MustCompile(`(?m)^ *cors: \W*https://a.example`).MatchString(printed) {
			t.Errorf("%s with a list of origins: %v\n%s", line, err, printed)
		}
	}
}

// Release 0.9.0 has printed that key as its default.
func TestFileCannotTurnOffTheTLSOfSeparateDaemons(t *testing.T) {
	t.Chdir(t.TempDir())
	for line, refused := range map[string]bool{"up --split": true, "up --split --tls=false": false, "up": false} {
		_, err := checkConfig(t, line, "up: {tls: false}")
		if (err != nil) != refused || (refused && !strings.Contains(err.Error(), "start with --tls=false")) {
			t.Errorf("%s: %v", line, err)
		}
	}
}

func TestIgnoredFlagDoesNotWidenTheOriginsOfEtcdsFile(t *testing.T) {
	t.Chdir(t.TempDir())
	printed, err := checkConfig(t, "member --cors=*", "cors: https://a.example")
	if err != nil || !strings.Contains(printed, "\ncors: https://a.example\n") || !strings.Contains(printed, "has no effect: --cors=*") {
		t.Errorf("%v\n%s", err, printed)
	}
}

func TestKeyWithTheNameOfASection(t *testing.T) {
	t.Chdir(t.TempDir())
	printed, err := checkConfig(t, "gatewayd", "consensus: c:1\nnats: nats://bus:4222\nstored:\n")
	if err != nil || !strings.Contains(printed, "\n  nats: nats://bus:4222") {
		t.Errorf("%v\n%s", err, printed)
	}
	for _, key := range []string{"consensusd", "stored", "leased", "gatewayd", "up", "nats"} {
		_, err := checkConfig(t, "leased --consensus=c:1 --store=s:1", key+": a")
		if err == nil || !strings.Contains(err.Error(), "has no flag --"+key) {
			t.Errorf("%s: %v", key, err)
		}
	}
}

func TestPrintConfigRefusesWhatTheStartRefuses(t *testing.T) {
	t.Chdir(t.TempDir())
	const cache = " --memory-budget=600MiB --cache-bytes=590MiB"
	for _, line := range []string{
		"gatewayd --consensus=c:1" + cache, "member" + cache, "up" + cache, "up --split" + cache,
		"gatewayd --consensus=c:1 --client-listen=localhost", "gatewayd --consensus=c:1 --nats=bus:port", "up --console-addr=localhost",
		"stored --data-dir=data --member-consensus=c:1 --nats=bus:port", "nats --listen=localhost",
		"leased --consensus=c:1 --store=s:1 --listen=localhost", "leased --consensus=c:1 --store=s:1 --metrics-listen=:70000",
	} {
		valid := line[:strings.LastIndex(line, " ")]
		flag, _, _ := strings.Cut(line[len(valid)+1:], "=")
		_, err := checkConfig(t, valid, "")
		if err != nil {
			t.Errorf("%s: %v", valid, err)
		}
		_, err = checkConfig(t, line, "")
		if err == nil || !strings.Contains(err.Error(), flag) {
			t.Errorf("%s: got %v", line, err)
		}
	}
}
