package envcheck

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/quartet-kv/quartet/services/lib/settings"
)

// envLine matches a name and its double-quoted, single-quoted or plain value. It accepts more than Compose does, so
// the check also finds the lines that Compose skips.
var envLine = regexp.MustCompile(`(?m)(?:^|\r)[\pZ\t\x{feff}]*(?i:export\s+|set\s+)?["']?([\w.-]+)["']?[\pZ\t]*[=:\pZ\t]` +
	`(?:[ \t]+#|[ \t]*(?:"((?:\\.|[^"])*)"|'([^']*)'|(\S*)))`)

// joinedLine matches a setting that was appended to a file without a final line break.
var joinedLine = regexp.MustCompile(`(?m)^([^#\n]*=[^#\n]*?)(QUARTET_[A-Z0-9_]+=)`)

// readSettings reads the environment, and .env and the override files in each directory. Only the files show a misspelled
// name, because Compose 1.29 has no optional env_file.
func (c *envCheck) readSettings() {
	c.settings = settings.Variables(os.Environ(), "")
	c.lines = map[string][]string{}
	found := len(c.dirs) == 0
	for i, dir := range c.dirs {
		text := c.readFile(filepath.Join(dir, cmp.Or(os.Getenv("QUARTET_ENV_FILE"), ".env")))
		found = found || text != ""
		lines := map[string]string{}
		for _, m := range envLine.FindAllStringSubmatch(joinedLine.ReplaceAllString(text, "$1\n$2"), -1) {
			lines[m[1]] = m[2] + m[3] + m[4]
		}
		for name, value := range lines {
			c.settings[name] = cmp.Or(value, c.settings[name]) // an empty value in one file must not hide another file's
		}
		last := map[string]string{}
		for _, m := range assignment.FindAllStringSubmatch(text, -1) {
			last[m[1]] = m[2]
		}
		for name, line := range last {
			c.lines[name] = append(c.lines[name], line)
		}
		if i == 0 && c.prefix != "" {
			c.checkIncludedLines(lines)
		}
		paths, _ := filepath.Glob(filepath.Join(dir, "*compose.override.y*ml")) // the pattern is valid
		for _, path := range paths {
			c.overrides += c.readFile(path) + "\n"
			c.overrideFiles = append(c.overrideFiles, filepath.Base(path))
		}
	}
	if !found && !offValue.MatchString(os.Getenv("QUARTET_ENV_FILE")) {
		c.warn("QUARTET_ENV_FILE is not a file below the project's directory, so its names are not checked")
	}
}

// checkIncludedLines warns about Compose's own variables in the clone's .env, which an including project ignores.
// They are no error, because the clone may also run a cluster of its own.
func (c *envCheck) checkIncludedLines(lines map[string]string) {
	if lines["COMPOSE_PROFILES"] != "" {
		c.warn("an include ignores COMPOSE_PROFILES in the clone's .env; set it in the application's .env")
		c.wantsBackup = strings.Contains(strings.ToLower(lines["COMPOSE_PROFILES"]), "backup") && !isIgnored("COMPOSE_PROFILES")
	}
	c.ignoredFiles = lines["COMPOSE_FILE"]
	switch {
	case c.ignoredFiles == "", isIgnored("COMPOSE_FILE"):
	case strings.Contains(c.ignoredFiles, "five-members.yml"):
		c.warn("an include ignores COMPOSE_FILE in the clone's .env, and an included cluster always has three members; " +
			`delete that line, or run five members as a project of their own with "make compose" in the clone`)
	default:
		c.warn("an include ignores COMPOSE_FILE in the clone's .env; delete that line, and put your overrides into the application's project")
	}
}

// readFile returns the text of an optional file. It does not open a pipe, which would block.
func (c *envCheck) readFile(path string) string {
	var text []byte
	info, err := os.Stat(path)
	if err == nil && info.Mode().IsRegular() {
		text, _ = os.ReadFile(path) // nil causes the warning
	}
	_, err = os.Lstat(path)
	if text == nil && !errors.Is(err, fs.ErrNotExist) {
		c.warn("reading %s in the container failed, so its names are not checked", filepath.Base(path))
	}
	return string(text)
}

// checkOverrides refuses a COMPOSE_FILE that adds members and omits an override file. Compose reads such a file by itself
// only while the variable is unset, so growing would drop its settings, such as the backup's encryption. A line that an
// include ignores drops nothing.
func (c *envCheck) checkOverrides() (err error) {
	files := os.Getenv("COMPOSE_FILE")
	if files == c.ignoredFiles {
		return nil
	}
	for _, name := range c.overrideFiles {
		if strings.Contains(files, "five-members.yml") && !strings.Contains(files, name) && !isIgnored("COMPOSE_FILE") {
			err = errors.Join(err, fmt.Errorf("COMPOSE_FILE: append :%s, or Compose no longer reads that file", name))
		}
	}
	return err
}
