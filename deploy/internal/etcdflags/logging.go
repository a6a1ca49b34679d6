package etcdflags

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/deploy/internal/logoutput"
	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// Logs holds the log settings other than Config.LogLevel.
type Logs struct {
	// Format is daemon.LogText, daemon.LogJSON or daemon.LogConsole.
	Format  string
	Outputs logoutput.Outputs
	debug   bool
}

const defaultRotation = `{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}`

// Level returns the level to log at for a value of --log-level.
func (l Logs) Level(value string) string {
	level := cmp.Or(strings.ToLower(value), "info")
	if l.debug && level == "info" {
		return "debug"
	}
	return level
}

func (c *Config) logging() (problems []error) {
	given := daemon.LogFlags{Level: c.values["log-level"], Format: c.values["log-format"]}
	if err := given.Validate(); err != nil {
		problems = append(problems, err)
	}
	c.Logs.debug = c.on("debug")
	c.LogLevel = c.Logs.Level(given.Level)

	problems = append(problems, c.logOutputs())

	// etcd logs JSON by default. Release 0.1.0 logged text on standard error, and its users parse that.
	format := daemon.LogJSON
	switch logger := c.values["logger"]; logger {
	case "":
		if c.Logs.Outputs.OnlyStderr() && filepath.Base(os.Args[0]) != "etcd" {
			format = daemon.LogText
		}
	case "capnslog":
		format = daemon.LogText
	case "zap":
	default:
		problems = append(problems, fmt.Errorf("--logger=%s: unknown logger option; use zap or capnslog", logger))
	}
	c.Logs.Format = cmp.Or(given.Format, format)
	return problems
}

// logOutputs reads the destinations of the log. --log-output counts only if --log-outputs has its default.
func (c *Config) logOutputs() error {
	var rotation string
	if c.on("enable-log-rotation") {
		rotation = cmp.Or(c.values["log-rotation-config-json"], defaultRotation)
	}
	names, old := c.list("log-outputs"), c.list("log-output")
	usesOld := len(old) > 0 && (len(names) == 0 || slices.Equal(names, []string{"default"}))
	if usesOld {
		names = old
	}
	outputs, err := logoutput.Parse(names, rotation)
	if err != nil && usesOld && !c.onCommandLine["log-output"] { // etcd 3.5 ignores the variable and the key
		c.warn("the setting log-output is ignored: %v", err)
		outputs, err = logoutput.Parse(nil, rotation)
	}
	c.Logs.Outputs = outputs
	c.Warnings = append(c.Warnings, outputs.Warnings...)
	return err
}
