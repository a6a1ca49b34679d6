package cli

import (
	"strings"
	"testing"
)

func TestEndpointsAsArguments(t *testing.T) {
	for _, name := range []string{"status", "top", "doctor", "member list"} {
		for args, want := range map[string]string{
			"":                           "[127.0.0.1:2379]",
			"db1:12379":                  "[db1:12379]",
			"[::1]:1,https://db2 unix:s": "[[::1]:1,https://db2,unix:s]",
		} {
			cmd, rest, err := command().Find(strings.Fields(name + " " + args))
			if err == nil {
				err = cmd.ValidateArgs(rest)
			}
			if err == nil {
				err = cmd.PreRunE(cmd, rest)
			}
			if got := cmd.Flag("endpoints").Value.String(); err != nil || got != want {
				t.Errorf("%s %s: got %s and %v, want %s", name, args, got, err, want)
			}
		}
	}
}

func TestUsageTellsEndpointsFromPrefixes(t *testing.T) {
	for _, c := range []struct{ variable, args, endpoints, prefix string }{
		{"", "", "", ""},
		{"", "/registry/", "", "/registry/"},
		{"", "user:1000", "", "user:1000"},
		{"", "10.0.0.1:80/", "", "10.0.0.1:80/"},
		{"", "127.0.0.1:12379", "127.0.0.1:12379", ""},
		{"", "https://db1:2379,https://db2:2379", "https://db1:2379,https://db2:2379", ""},
		{"", "db1:12379 user:1000", "db1:12379", "user:1000"},
		{"", "--endpoints=db1:2379 10.0.0.1:80", "", "10.0.0.1:80"},
		{"db1:2379", "10.0.0.1:80", "", "10.0.0.1:80"},
	} {
		t.Setenv("QUARTET_ENDPOINTS", c.variable)
		cmd := usageCommand()
		if err := cmd.ParseFlags(strings.Fields(c.args)); err != nil {
			t.Fatal(err)
		}
		if endpoints, prefix := splitUsageArguments(cmd, cmd.Flags().Args()); strings.Join(endpoints, " ") != c.endpoints || prefix != c.prefix {
			t.Errorf("%+v: got the endpoints %q and the prefix %q", c, endpoints, prefix)
		}
	}
}
