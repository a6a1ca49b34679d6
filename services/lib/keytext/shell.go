package keytext

import "strings"

// ShellWord quotes a text, if necessary, so that a POSIX shell takes it as one literal word.
func ShellWord(text string) string {
	if text != "" && !strings.ContainsAny(text, " \t\n'\"\\$&|;<>()*?[]#~`{}!") {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
