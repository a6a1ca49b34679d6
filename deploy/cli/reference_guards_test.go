package cli

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

func TestReferenceOfGuards(t *testing.T) {
	const path = "../../docs/reference/gateways.md"
	table := tableHead("Guard", "A weaker gateway", "Override")
	for _, g := range gatewayd.Guards() {
		var override string
		if flag, value, found := strings.Cut(g.Override, "="); found {
			override = "--" + flag + "=" + keytext.ShellWord(value)
		}
		consequence := regexp.MustCompile(`--\S+`).ReplaceAllStringFunc(g.Consequence, codeSpan)
		table += tableRow(codeSpan("--"+g.Flag), consequence, codeSpan(override))
	}
	page, err := os.ReadFile(path)
	if err == nil && *update {
		page = regexp.MustCompile(`\n\| Guard \|.*\n(\|.*\n)*`).ReplaceAllLiteral(page, []byte(table))
		err = os.WriteFile(path, page, 0o644)
	}
	if err != nil || !strings.Contains(string(page), table+"\n") {
		t.Errorf("the table of guards in %s is stale (error: %v); run: %s", path, err, updateCommand)
	}
}
