package cli

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"text/template"
)

var update = flag.Bool("update", false, "rewrite the generated pages in docs/reference")

const updateCommand = "go test ./deploy/cli -run Reference -update"

// checkPage fails if a page of the reference differs from its template, filled with the generated sections.
func checkPage(t *testing.T, name string, sections map[string]string) {
	t.Helper()
	source := filepath.Join("reference", name+".tmpl")
	tmpl, err := template.ParseFiles(source)
	if err != nil {
		t.Fatal(err)
	}
	sections["Notice"] = "<!-- Generated from deploy/cli/reference/" + name + ".tmpl by: " + updateCommand + " -->"
	for key, text := range sections {
		sections[key] = strings.TrimSpace(text)
	}
	var want strings.Builder
	if err := tmpl.Option("missingkey=error").Execute(&want, sections); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join("..", "..", "docs", "reference", name)
	if *update && !t.Failed() {
		if err := os.WriteFile(path, []byte(want.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != want.String() {
		t.Errorf("%s is stale (read error: %v); run: %s", path, err, updateCommand)
	}
}

// tableHead returns the first two lines of a Markdown table.
func tableHead(titles ...string) string {
	return "\n" + tableRow(titles...) + strings.Repeat("|---", len(titles)) + "|\n"
}

func tableRow(cells ...string) string {
	row := "|"
	for _, cell := range cells {
		row += " " + strings.ReplaceAll(cell, "|", `\|`) + " |"
	}
	return row + "\n"
}

// codeSpan formats text as code, unless it is empty.
func codeSpan(text string) string {
	if text == "" {
		return ""
	}
	return "`" + text + "`"
}

// escapeMarkdown protects the characters of a help text that Markdown would interpret. Code spans stay unchanged.
func escapeMarkdown(text string) string {
	parts := strings.Split(text, "`")
	for i := 0; i < len(parts); i += 2 {
		parts[i] = strings.NewReplacer("*", `\*`, "<", `\<`).Replace(parts[i])
	}
	return strings.Join(parts, "`")
}
