package supervision

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

const (
	aMember     = "quartet member --data-dir=data"
	aConsensusd = "quartet consensusd --data-dir=data --name=m"
	aStore      = "quartet stored --data-dir=data --member-consensus=MOCK"
	aGateway    = "quartet gatewayd --client-listen=ADDR2"
)

// setting is a flag of a command. SECRET in its value stands for a password.
type setting struct{ command, flag, value string }

// runFromEachSource gives a setting to its command as a flag, as a variable and in a file, and returns each output.
func (s site) runFromEachSource(set setting, password string, more ...string) (outputs []string) {
	value := strings.ReplaceAll(s.words.Replace(set.value), "SECRET", password)
	args := append(strings.Fields(s.words.Replace(set.command)), more...)
	prefix := "QUARTET_" + args[1] + "_"
	if args[1] == "member" && set.flag != "console-listen" {
		prefix = "ETCD_"
	}
	variable := strings.ToUpper(prefix + strings.ReplaceAll(set.flag, "-", "_"))
	file := fmt.Sprintf("%s: %q", set.flag, value)
	if args[1] != "member" {
		file = args[1] + ": {" + file + "}"
	}
	s.write("setting.yaml", file)
	for _, line := range [][]string{
		slices.Concat(args, []string{"--" + set.flag, value}),
		slices.Concat([]string{variable + "=" + value}, args),
		slices.Concat(args, []string{"--config-file=setting.yaml"}),
	} {
		out, err := s.run("", line...)
		if err == nil {
			s.t.Errorf("%q has succeeded", line)
		}
		outputs = append(outputs, out)
	}
	return outputs
}

func TestMalformedPasswordIsRefusedAndHidden(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	passwords := []string{"HUSH,HUSH", `HUSH"HUSH`, "HUSH HUSH", "HUSH@HUSH/HUSH:HUSH", "HUSH%HUSH#HUSH"}
	for i, set := range []setting{
		{aMember, "listen-peer-urls", "http://ADDR0,http://u:SECRET@ADDR1"},
		{aMember, "initial-cluster", "default=http://u:SECRET@ADDR1,b=http://u:SECRET@ADDR2"},
		{aMember, "console-listen", "http://u:SECRET@ADDR1"},
		{aMember, "distributed-tracing-address", "u:SECRET@MOCK"},
		{aConsensusd, "member", "name=m,peer=http://u:SECRET@ADDR1,store=ADDR2"},
		{aConsensusd, "member", "name=m,peer=http://ADDR1,store=u:SECRET@ADDR2"},
		{aStore, "nats", "nats://ADDR3,nats://u:SECRET@ADDR4"},
		{aStore, "trace-addr", "u:SECRET@MOCK"},
		{aGateway, "consensus", "MOCK,http://u:SECRET@ADDR1"},
		{"quartet leased --consensus=MOCK", "store", "u:SECRET@ADDR1"},
		{"quartet up", "client-addr", "u:SECRET@ADDR1"},
		{"quartet nats", "listen", "u:SECRET@ADDR1"},
	} {
		for j, password := range passwords {
			mode := []string{"--print-config", "--log-level=debug"}[(i+j)%2]
			for _, out := range s.runFromEachSource(set, password, mode) {
				if strings.Contains(out, secret) || !strings.Contains(out, "--"+set.flag+"=xxxxx@") {
					t.Errorf("%v with %s and %s:\n%s", set, password, mode, out)
				}
			}
		}
	}
}

func TestDaemonAddressWithPasswordIsRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	for _, value := range []string{"http://u:SECRET@MOCK", "u:SECRET@MOCK"} {
		for _, out := range s.runFromEachSource(setting{aGateway, "consensus", value}, secret, "--log-level=debug") {
			if strings.Contains(out, secret) || !strings.Contains(out, "cannot have a password") {
				t.Errorf("%s:\n%s", value, out)
			}
		}
	}
}

// gRPC logs a target in several forms, some of which are no URL.
func TestTargetsOfGRPCHaveNoPassword(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	server := s.start(aConsensusd + " --log-level=debug --listen=ADDR1 --trace-addr=http://u:HUSH@MOCK --self-heal " +
		"--member=name=m,peer=http://ADDR1 --member=name=n,peer=http://ADDR2,consensus=http://u:HUSH@ADDR2")
	for _, host := range []string{"MOCK", "ADDR2"} {
		server.waitForOutput(s.words.Replace("@" + host + `\""`))
	}
	stop(server)
	if log := server.Output(); strings.Contains(log, secret) {
		t.Error(log)
	}
}

func TestPrintedFileWithHiddenPasswordIsRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	for _, set := range []setting{
		{aMember, "advertise-client-urls", "http://u:HUSH@ADDR0"},
		{aConsensusd, "member", "name=m,peer=http://u:HUSH%2C@HUSH:@ADDR1"},
		{aStore, "nats", "nats://u:HUSH@ADDR4"},
		{aStore, "nats", "HUSH@ADDR4"},
	} {
		printed := s.succeed(set.command + " --print-config --" + set.flag + "=" + set.value)
		s.write("printed.yaml", printed)
		start := "quartet " + strings.Fields(set.command)[1] + " --config-file=printed.yaml"
		out, err := s.run(start)
		if err == nil || strings.Contains(printed, secret) || !strings.Contains(out, "--"+set.flag+"=") || !strings.Contains(out, "--print-config has replaced") {
			t.Errorf("%v: %v\n%s\n%s", set, err, printed, out)
		}
		if set.command != aMember { // as in etcd, a member ignores flags beside a file
			s.succeed(start + " --print-config --" + set.flag + "=" + set.value)
		}
	}
}
