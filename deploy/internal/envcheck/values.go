package envcheck

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

var (
	// secrets maps each secret of .env to the variable in which the check receives it.
	secrets = map[string]string{
		"QUARTET_ROOT_PASSWORD": "QUARTET_ROOT_PASSWORD", "QUARTET_BACKUP_KEY_ID": "AWS_ACCESS_KEY_ID", "QUARTET_BACKUP_SECRET": "AWS_SECRET_ACCESS_KEY",
	}
	// assignment matches a name and the rest of its line.
	assignment = regexp.MustCompile(`(?m)(?:^|\r)[\s\x{feff}]*(?:export\s+)?(QUARTET_\w+)[ \t]*[=:](.*)`)
	// quotedValue matches a value with its quotes, and the text after it unless that is a comment.
	quotedValue = regexp.MustCompile(`^\s*("(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*')(?:\s.*|(.*))`)
	// valueEnd matches what follows an unquoted value. In a secret, "#" begins a comment only if a space follows it.
	valueEnd  = regexp.MustCompile(`\s#.*|\r.*`)
	secretEnd = regexp.MustCompile(`\s#+(\s.*|$)|\r.*`)
	// valuePart matches an escape sequence (group 1), a text that Compose may drop (group 2), or another character.
	valuePart = regexp.MustCompile(`(\\[abfnrtv]|\\0\d{0,3})|(\$\{\w*\}|\$[A-Za-z_]\w*|[$\\])|.`)
	// dollarEscapes decodes Compose's two ways to write a dollar sign.
	dollarEscapes = strings.NewReplacer("$$", "$", `\$`, "$")
)

// checkValues refuses each value that Compose has changed on its way from the file. Its messages have no values.
func (c *envCheck) checkValues() (err error) {
	for _, name := range slices.Sorted(maps.Keys(c.lines)) {
		received := os.Getenv(cmp.Or(secrets[name], name))
		altered := slices.ContainsFunc(c.lines[name], func(line string) bool { return isAltered(line, received, secrets[name] != "") })
		if !altered || received == "" || isIgnored(name) { // checkNames reports a protection that has become empty
			continue
		}
		err = errors.Join(err, fmt.Errorf(`%s: Compose has changed the file's value at a $, #, backslash or quote; put the value in single quotes, `+
			`and any comment on its own line; if the value has ${ or \\, set it in the shell instead`, name))
		if name == "QUARTET_ROOT_PASSWORD" {
			err = errors.Join(err, errors.New(`if this line has already enabled auth, root has the changed password, and correcting the line does not `+
				`change it: run "docker compose config" first, which shows that password, but prints each $ as $$; `+
				`write it in single quotes, with one $ for each $$; then follow "Change root's password" in docs/compose-secure.md`))
		}
	}
	return err
}

// isAltered reports whether received differs from the value in line, and is a result that some version of Compose can
// make of it. line is the text after "=". Any other difference is intended: the shell overrides the file, or the
// value escapes a dollar sign, or refers to a variable that is set or has a default.
func isAltered(line, received string, secret bool) bool {
	line = strings.ToValidUTF8(line, "?") // a pattern must be valid UTF-8
	received = strings.ToValidUTF8(received, "?")
	end := valueEnd
	if secret {
		end = secretEnd
	}
	written := strings.TrimSpace(end.ReplaceAllString(line, ""))
	// compose-go needs a space before a comment, and Compose 1.29 accepts any white space.
	newer, _, _ := strings.Cut(strings.TrimSpace(line), " #")
	older := valueEnd.ReplaceAllString(strings.TrimSpace(line), "")
	results := expansions(strings.TrimSpace(newer)) + "|" + expansions(strings.TrimSpace(older))
	m := quotedValue.FindStringSubmatch(line)
	if m != nil {
		quote := m[1][:1]
		inner := strings.ReplaceAll(m[1][1:len(m[1])-1], `\`+quote, quote)
		written = inner + m[2]
		results = expansions(inner)
	}
	return received != written && received != dollarEscapes.Replace(written) &&
		regexp.MustCompile("(?s)^(?:"+results+")$").MatchString(received)
}

// expansions returns a pattern that matches value with any of its escapes decoded, and any of its variables unset.
func expansions(value string) string {
	var pattern strings.Builder
	for _, part := range valuePart.FindAllStringSubmatch(value, -1) {
		pattern.WriteString("(?:" + regexp.QuoteMeta(part[0]))
		if part[1] != "" {
			pattern.WriteString("|.")
		} else if part[2] != "" {
			pattern.WriteString("|")
		}
		pattern.WriteString(")")
	}
	return pattern.String()
}
