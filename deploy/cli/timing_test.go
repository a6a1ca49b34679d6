package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/settings"
)

func TestTimingFlagsTakeMillisecondsAndDurations(t *testing.T) {
	for _, c := range []struct{ command, flag, want string }{
		{"consensusd", "election-timeout", "250"},
		{"consensusd", "heartbeat-interval", "250"},
		{"gatewayd", "election-timeout", "250ms"},
		{"leased", "grace", "250ms"},
	} {
		for _, value := range []string{"250", "250ms", "0.25s"} {
			t.Run(c.command+" "+c.flag+" "+value, func(t *testing.T) {
				check := func(source string, args ...string) {
					// The configuration is printed although other settings are missing.
					_, out := execute(t.Context(), append([]string{"quartet", c.command, "--print-config"}, args...)...)
					if !strings.Contains(out, " "+c.flag+": "+c.want+" #") {
						t.Errorf("%s: want %s, got\n%s", source, c.want, out)
					}
				}
				check("flag", "--"+c.flag, value)
				file := filepath.Join(t.TempDir(), "quartet.yaml")
				if err := os.WriteFile(file, []byte(c.flag+": "+value), 0o600); err != nil {
					t.Fatal(err)
				}
				check("file", "--config-file", file)
				t.Setenv(settings.VariableName("QUARTET_"+c.command+"_", c.flag), value)
				check("variable")
			})
		}
	}
}

func TestDoctorTakesTheHeartbeatIntervalInMilliseconds(t *testing.T) {
	doctor, _, _ := command().Find([]string{"doctor"})
	err := doctor.ParseFlags([]string{"--heartbeat-interval=25"})
	if got := doctor.Flag("heartbeat-interval").Value.String(); err != nil || got != "25ms" {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestTimingFlagsNameBothForms(t *testing.T) {
	for _, args := range []string{
		"consensusd --election-timeout=soon",
		"consensusd --heartbeat-interval=1500us", // --print-config would show 1
		"gatewayd --election-timeout=0.25",
	} {
		_, out := execute(t.Context(), strings.Fields("quartet "+args+" --print-config")...)
		if !strings.Contains(out, "milliseconds, such as 250") || !strings.Contains(out, "250ms") {
			t.Errorf("%s: %s", args, out)
		}
	}
}
