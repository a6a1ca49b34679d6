package etcdflags_test

import (
	"strings"
	"testing"
)

func TestLogSettings(t *testing.T) {
	t.Chdir(t.TempDir())
	for args, want := range map[string]string{
		"":                                       "info text",
		"--log-level=DPanic --log-outputs=":      "dpanic text",
		"--log-level= --logger=zap":              "info json",
		"--log-outputs=a.log":                    "info json",
		"--log-outputs=a.log --log-format=text":  "info text",
		"--logger=zap --log-format=console":      "info console",
		"--log-output=stdout --debug":            "debug json",
		"--log-outputs=stdout --logger=capnslog": "info text",
		"--debug --log-level=error":              "error text",
		"--log-package-levels=etcdserver=DEBUG":  "info text",
		"--config-file=" + writeFile(t, "debug: true\nlogger: zap\nlog-package-levels:\nlog-outputs: [stderr, a.log]\n"): "debug json",
	} {
		c, err := parse(t, nil, strings.Fields(args)...)
		if got := c.LogLevel + " " + c.Logs.Format; err != nil || got != want {
			t.Errorf("%s: got %s (%v), want %s", args, got, err, want)
		}
	}
	for _, arg := range []string{"--log-format=xml", "--logger=other", "--log-outputs=absent/a.log", "--enable-log-rotation"} {
		if _, err := parse(t, nil, arg); err == nil || !strings.Contains(err.Error(), arg) {
			t.Errorf("%s: got %v", arg, err)
		}
	}
}
