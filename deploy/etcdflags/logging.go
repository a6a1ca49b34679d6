package etcdflags

import (
	"fmt"
	"slices"
)

// Logs holds the log settings other than Config.LogLevel.
type Logs struct{}

var logFlags = []flag{
	{"log-level", used, false, "info"},
	{"enable-log-rotation", ignored, true, "false"},
	{"log-format", ignored, false, "json"},
	{"log-outputs", ignored, false, "default"},
	{"log-rotation-config-json", ignored, false, ""},
	{"logger", ignored, false, "zap"},
}

var logUsages = map[string]string{
	"log-level": "debug, info, warn or error",
}

func (c *Config) logging() (problems []error) {
	c.LogLevel = c.values["log-level"]
	if !slices.Contains([]string{"debug", "info", "warn", "error"}, c.LogLevel) {
		problems = append(problems, fmt.Errorf("--log-level=%s: not a level; use debug, info, warn or error", c.LogLevel))
	}
	return problems
}
