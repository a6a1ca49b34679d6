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

// A prefix may look like an address, and release 0.3.0 takes every argument of usage as a prefix.
func TestUsageTakesNoPrefixForAnEndpoint(t *testing.T) {
	t.Setenv("QUARTET_ENDPOINTS", "")
	for _, prefix := range []string{"127.0.0.1:1", "localhost:1", "db1:2379", "https://db1:2379"} {
		cmd := usageCommand()
		cmd.SetArgs([]string{prefix, "--write-out=none"}) // the format ends the command before it connects
		if err := cmd.Execute(); err == nil || !strings.Contains(err.Error(), "--write-out") || cmd.Flags().Changed("endpoints") {
			t.Errorf("%s: got the endpoints %s and the error %v", prefix, cmd.Flag("endpoints").Value, err)
		}
	}
}
