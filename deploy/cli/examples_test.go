package cli

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

var invocation = regexp.MustCompile(`(?m)^quartet ([a-z]+[^&|;>#\n]*)`)

// TestCommandLinesParse parses the command lines that deploy/test/docs does not run: the examples in
// the help, and those in the Kubernetes guide.
func TestCommandLinesParse(t *testing.T) {
	guide, err := os.ReadFile("../kubernetes/README.md")
	if err != nil {
		t.Fatal(err)
	}
	text := examples + strings.ReplaceAll(string(guide), "\\\n", " ")
	for _, line := range invocation.FindAllStringSubmatch(text, -1) {
		cmd, args, err := command().Find(strings.Fields(line[1]))
		if err == nil {
			err = cmd.ParseFlags(args)
		}
		if err == nil {
			err = cmd.ValidateArgs(cmd.Flags().Args())
		}
		if err != nil {
			t.Errorf("quartet %s: %v", line[1], err)
		}
	}
}
