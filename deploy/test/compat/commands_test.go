package compat

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// commandsFile lists the command-line interface. Each line is "COMMAND: KIND FIELDS", with one of
// the kinds below. A VALUE is a sample of the setting's type.
const commandsFile = "commands.txt"

const (
	kindCommand = "command" // no fields
	kindFlag    = "flag"    // --NAME=VALUE, or a shorthand
	// NAME=VALUE KEY: the environment variable sets what --print-config prints as KEY.
	kindVariable = "variable"
	// The same for a second variable of the same setting.
	kindAlias = "alias-variable"
	// NAME: the environment variable replaces a flag of the client connection.
	kindClientVariable = "client-variable"
	// NAME=VALUE: the environment variable replaces --config-file or --print-config.
	kindConfigVariable = "config-variable"
	// KEY=VALUE: the key of the configuration file sets what --print-config prints as KEY.
	kindKey = "key"
	// KEY=VALUE: the key of etcd's configuration file is accepted and has no effect.
	kindIgnoredKey = "ignored-key"
)

// configFile is the configuration file in the directory of a cli.
const configFile = "config.yaml"

// TestCommandLine checks the commands, flags, variables and keys of the previous release. It starts no server.
func TestCommandLine(t *testing.T) {
	tier.Compat.Require(t)
	t.Parallel()
	entries := map[string]map[string][]string{} // by command and kind
	for _, line := range readLines(t, filepath.Join("testdata", previousRelease.name, commandsFile)) {
		name, rest, _ := strings.Cut(line, ": ")
		kind, fields, _ := strings.Cut(rest, " ")
		if entries[name] == nil {
			entries[name] = map[string][]string{}
		}
		entries[name][kind] = append(entries[name][kind], fields)
	}
	for name, byKind := range entries {
		t.Run(name, func(t *testing.T) {
			c := cli{program: presentProgram(t), name: name, dir: t.TempDir()}
			c.checkFlags(t, byKind[kindFlag])
			c.checkVariables(t, byKind[kindVariable])
			c.checkVariables(t, byKind[kindAlias])
			c.checkClientVariables(t, byKind[kindClientVariable])
			c.checkKeys(t, byKind[kindKey], byKind[kindConfigVariable])
			c.checkIgnoredKeys(t, byKind[kindIgnoredKey])
		})
	}
}

// cli runs one command of a program.
type cli struct {
	program string
	name    string // such as "quartet member add"
	dir     string
}

func (c cli) run(t *testing.T, env []string, args ...string) (stdout, stderr string, err error) {
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	var out, errOut strings.Builder
	cmd := command(ctx, c.dir, env, slices.Concat([]string{c.program}, strings.Fields(c.name)[1:], args)...)
	cmd.Stdout, cmd.Stderr = &out, &errOut
	err = cmd.Run()
	return out.String(), errOut.String(), err
}

// checkFlags relies on --help, which parses all flags and then exits. For an unknown subcommand it
// prints the help of the parent, so the check also looks for the command's name.
func (c cli) checkFlags(t *testing.T, flags []string) {
	t.Helper()
	stdout, stderr, err := c.run(t, nil, append(slices.Clone(flags), "--help")...)
	if err != nil {
		t.Fatalf("the command or one of its flags is rejected: %v\n%s", err, stderr)
	}
	if !strings.Contains(stdout, "Usage:\n  "+c.name) {
		t.Fatalf("the command does not exist; --help printed:\n%s", stdout)
	}
}

// printConfig returns the printed settings by key. The samples are not a valid configuration, so
// the command fails after it has printed them.
func (c cli) printConfig(t *testing.T, env []string, args ...string) map[string]string {
	t.Helper()
	stdout, stderr, _ := c.run(t, env, args...)
	var document yaml.Node
	if err := yaml.Unmarshal([]byte(stdout), &document); err != nil || len(document.Content) == 0 {
		t.Fatalf("%v %v printed no configuration: %v\n%s%s", env, args, err, stdout, stderr)
	}
	values := map[string]string{}
	flatten(values, "", document.Content[0])
	return values
}

// flatten joins nested keys with dots, and the items of a list with commas.
func flatten(values map[string]string, key string, node *yaml.Node) {
	switch node.Kind {
	case yaml.MappingNode:
		for pair := range slices.Chunk(node.Content, 2) {
			flatten(values, strings.TrimPrefix(key+"."+pair[0].Value, "."), pair[1])
		}
	case yaml.SequenceNode:
		var items []string
		for _, item := range node.Content {
			items = append(items, item.Value)
		}
		values[key] = strings.Join(items, ",")
	default:
		values[key] = node.Value
	}
}

func (c cli) checkVariables(t *testing.T, entries []string) {
	t.Helper()
	if len(entries) == 0 {
		return
	}
	var env []string
	for _, entry := range entries {
		env = append(env, strings.Fields(entry)[0])
	}
	printed := c.printConfig(t, env, "--print-config")
	for _, entry := range entries {
		assignment, key, _ := strings.Cut(entry, " ")
		if _, value, _ := strings.Cut(assignment, "="); printed[key] != value {
			t.Errorf("with %s, %s is %q", assignment, key, printed[key])
		}
	}
}

// checkClientVariables gives each variable an invalid value, which the error message must quote.
// The other arguments keep the command from reaching any server if it ignores the variable.
func (c cli) checkClientVariables(t *testing.T, names []string) {
	t.Helper()
	for _, name := range names {
		guard := "--endpoints=unix://absent"
		if name == "QUARTET_ENDPOINTS" {
			guard = "--cert=without-key"
		}
		if _, stderr, err := c.run(t, []string{name + `=invalid-sample"`}, guard); !strings.Contains(stderr, "invalid-sample") {
			t.Errorf("%s has no effect: %v\n%s", name, err, stderr)
		}
	}
}

// writeConfig writes KEY=VALUE entries to configFile. A key has at most one dot.
func (c cli) writeConfig(t *testing.T, entries []string) {
	t.Helper()
	var text strings.Builder
	var previous string
	for _, entry := range slices.Sorted(slices.Values(entries)) {
		key, value, _ := strings.Cut(entry, "=")
		if section, name, nested := strings.Cut(key, "."); nested {
			if section != previous {
				fmt.Fprintf(&text, "%s:\n", section)
			}
			previous, key = section, "  "+name
		}
		fmt.Fprintf(&text, "%s: %s\n", key, value)
	}
	must(t, os.WriteFile(filepath.Join(c.dir, configFile), []byte(text.String()), 0o600))
}

func (c cli) checkKeys(t *testing.T, entries, configVariables []string) {
	t.Helper()
	if len(entries) == 0 {
		return
	}
	c.writeConfig(t, entries)
	check := func(how string, printed map[string]string) {
		t.Helper()
		for _, entry := range entries {
			if key, value, _ := strings.Cut(entry, "="); printed[key] != value {
				t.Errorf("with %s in the file (%s), the setting is %q", entry, how, printed[key])
			}
		}
	}
	check("given by flag", c.printConfig(t, nil, "--config-file="+configFile, "--print-config"))
	// An invalid flag keeps the command from starting a server if it ignores both variables.
	guard := "--log-level=sample"
	if c.name == "quartet nats" {
		guard = "--listen=sample"
	}
	check("given by variable", c.printConfig(t, configVariables, guard))
}

func (c cli) checkIgnoredKeys(t *testing.T, entries []string) {
	t.Helper()
	if len(entries) == 0 {
		return
	}
	c.writeConfig(t, entries)
	if _, stderr, err := c.run(t, nil, "--config-file="+configFile, "--print-config"); err != nil {
		t.Errorf("a key of etcd's configuration file is rejected: %v\n%s", err, stderr)
	}
}
