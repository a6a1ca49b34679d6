package cli

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// checkReceived runs the check on a .env file, as if Compose had passed on the value in each of the variables.
func checkReceived(t *testing.T, file, value string, variables ...string) (output string, passed bool) {
	dir := t.TempDir()
	err := os.WriteFile(filepath.Join(dir, ".env"), []byte(file), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	for _, variable := range variables {
		t.Setenv(variable, value)
	}
	output, err = executeForOutput([]string{"check-env", "--dirs=" + dir})
	return fmt.Sprint(output, err), err == nil
}

func TestCheckEnvRefusesASecretThatComposeHasChanged(t *testing.T) {
	skipIfShort(t)
	secrets := []string{"QUARTET_ROOT_PASSWORD", "QUARTET_BACKUP_KEY_ID", "QUARTET_BACKUP_SECRET"}
	var variables []string
	for variable, expression := range readComposeFile(t, composeFiles[""])["check"].Environment {
		if slices.ContainsFunc(secrets, func(name string) bool { return expression == "${"+name+":-}" }) {
			variables = append(variables, variable)
		}
	}
	// The received values are those of Compose 1.29 or of compose-go.
	for _, c := range []struct {
		line, received string
		refused        bool
	}{
		{`hunter$Zf92`, `hunter`, true},
		{`"hunter$Zf92-x" # note`, `hunter-x`, true},
		{"hunter$Zf92\r", `hunter`, true},
		{"hunter\xe9$Zf92", "hunter\xe9", true},
		{`'hunter${Zf}92'`, `hunter92`, true},
		{`"hunter #$Zf92"`, `hunter #`, true},
		{`hunter$${Zf}2`, `hunter$2`, true},
		{`"hunter\n2"`, "hunter\n2", true},
		{`'hunter\\2'`, `hunter\2`, true},
		{`"hunter"2`, `hunter`, true},
		{`'hunter'#2`, `hunter`, true},
		{`hunter #2`, `hunter`, true},
		{` # hunter`, `# hunter`, true},
		{` # hunter # 2`, `# hunter`, true},
		{"hunter\t# note", "hunter\t# note", true},
		{"hunter\rA=b", "hunter\rA=b", true},

		{`'hunter$Zf92 #\n'`, `hunter$Zf92 #\n`, false},
		{`hunter$Zf92`, `hunter$Zf92`, false},
		{`hunter$$2`, `hunter$2`, false},
		{`"hunter\$x"`, `hunter$x`, false},
		{`hunter${SUFFIX-}`, `hunter`, false},
		{`hunter#2$`, `hunter#2$`, false},
		{"hunter # note\r", `hunter`, false},
		{` 'hunter' #note`, `hunter`, false},
		{`'hunter\'s'`, `hunter's`, false},
		{`${VAULT}`, `hunter`, false},
		{`${VAULT:-hunter}`, `hunter`, false},
		{`hunter$Zf92`, `hunter from the shell`, false},
		{"hunter$Zf92\nNAME='hunter'", `hunter`, false},
	} {
		var file strings.Builder
		for _, name := range secrets {
			fmt.Fprintln(&file, strings.ReplaceAll("NAME="+c.line, "NAME", name))
		}
		out, passed := checkReceived(t, file.String(), c.received, variables...)
		if passed == c.refused || passed != strings.Contains(out, "valid") || strings.Contains(out, "hunter") {
			t.Errorf("for %+v, the check printed %s", c, out)
		}
		for _, name := range secrets {
			_, rest, named := strings.Cut(out, name+": Compose has changed")
			advice, _, _ := strings.Cut(rest, ": Compose has changed")
			advised := strings.Contains(advice, "root has the changed password")
			if named != c.refused || advised != (c.refused && name == "QUARTET_ROOT_PASSWORD") {
				t.Errorf("for %s and %+v, the check printed %s", name, c, out)
			}
		}
	}
}

func TestCheckEnvRefusesOtherChangedValuesAndTheMemoryEngine(t *testing.T) {
	skipIfShort(t)
	for _, c := range []struct{ name, line, received, refusal string }{
		{"QUARTET_AUTO_COMPACTION_RETENTION", "1$h", "1", "Compose has changed"},
		{"QUARTET_LOG_LEVEL", "warn #quiet", "warn", ""},
		{"QUARTET_ENGINE", "memory", "memory", "refuses this engine"},
		{"QUARTET_ENGINE_3", "memory", "memory", "refuses this engine"},
		{"QUARTET_ENGINE_1", "memory", "pebble", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			out, passed := checkReceived(t, c.name+"="+c.line, c.received, c.name)
			if passed != (c.refusal == "") || !strings.Contains(out, cmp.Or(c.refusal, "valid")) {
				t.Errorf("the check printed %s", out)
			}
			t.Setenv("QUARTET_CHECK_IGNORE", c.name)
			out, passed = checkReceived(t, c.name+"="+c.line, c.received, c.name)
			if !passed {
				t.Errorf("the check does not ignore the name: %s", out)
			}
		})
	}
}
