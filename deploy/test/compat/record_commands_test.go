package compat

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var (
	helpSubcommand     = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*) `)
	helpFlag           = regexp.MustCompile(`(?m)^  (?:(-\w), |    )--([\w-]+)(\[=true\|false\]| \w+)?  `)
	helpClientVariable = regexp.MustCompile(`\(\$(QUARTET_\w+)\)`)
	// The help hides the flags of etcd that have no effect, so they come from the source.
	helpCommandGroup = regexp.MustCompile(`(?m)^[A-Z].* Commands:\n((?:  .*\n)+)`)
	sourceHiddenFlag = regexp.MustCompile(`\{"([\w-]+)", (?:ignored|refused), \w+, "(.*)"\}`)
	sourceFileKey    = regexp.MustCompile(`(?m)^\t"([\w.-]+)": +"([\w-]*)",$`)
)

// samples has a value for each type of flag that the help names. No setting defaults to its sample.
var samples = map[string]string{
	"[=true|false]": "true", "string": "sample", "strings": "sample", "stringArray": "sample", "duration": "7s", "float": "0.5",
	"int": "7", "ints": "7", "uint": "7", "uint32": "7", "milliseconds": "7", "size": "700MiB",
	"member": "name=m,peer=http://127.0.0.1:0",
}

// commandRecorder collects the lines of commandsFile for one command.
type commandRecorder struct {
	cli
	samples map[string]string // by the name of the flag
	lines   []string
}

func (r *commandRecorder) add(kind string, fields ...string) {
	r.lines = append(r.lines, r.name+": "+strings.Join(append([]string{kind}, fields...), " "))
}

// recordCommands walks the help of a program and returns the lines of commandsFile.
func recordCommands(t *testing.T, program, source string) (lines []string) {
	// No help lists the command man.
	for queue := []string{"quartet", "quartet man"}; len(queue) > 0; queue = queue[1:] {
		r := commandRecorder{cli: cli{program: program, name: queue[0], dir: t.TempDir()}, samples: map[string]string{}}
		help, _, err := r.run(t, nil, "--help")
		must(t, err)
		for _, group := range helpCommandGroup.FindAllStringSubmatch(help, -1) {
			for _, m := range helpSubcommand.FindAllStringSubmatch(group[1], -1) {
				queue = append(queue, r.name+" "+m[1])
			}
		}
		r.add(kindCommand)
		r.recordFlags(t, help)
		if r.name == "quartet status" { // all client commands share the variables
			for _, m := range helpClientVariable.FindAllStringSubmatch(help, -1) {
				r.add(kindClientVariable, m[1])
			}
		}
		if r.name == "quartet member" {
			r.recordMember(t, help, source)
		} else if r.samples["print-config"] != "" {
			r.recordSettings(t, func(flag string) string { return variableName("QUARTET_"+strings.Fields(r.name)[1], flag) })
		}
		lines = append(lines, r.lines...)
	}
	return lines
}

func (r *commandRecorder) recordFlags(t *testing.T, help string) {
	_, flags, _ := strings.Cut(help, "\nFlags:\n")
	for line := range strings.Lines(flags) {
		if !strings.HasPrefix(strings.TrimSpace(line), "-") {
			continue
		}
		m := helpFlag.FindStringSubmatch(line)
		if m == nil || samples[strings.TrimSpace(m[3])] == "" {
			t.Fatalf("%s: no sample value for: %s", r.name, line)
		}
		shorthand, name, value := m[1], m[2], samples[strings.TrimSpace(m[3])]
		if strings.Contains(line, "(default true)") {
			value = "false"
		}
		if name == "tls-min-version" || name == "tls-max-version" {
			value = "TLS1.3" // a program may change the case of this value
		}
		r.samples[name] = value
		r.add(kindFlag, "--"+name+"="+value)
		if shorthand != "" {
			r.add(kindFlag, shorthand+"="+value)
		}
	}
}

func variableName(prefix, flag string) string {
	return strings.ToUpper(strings.ReplaceAll(prefix+"_"+flag, "-", "_"))
}

// recordSettings sets one flag at a time, to find the key under which --print-config prints it.
// It returns the keys by flag.
func (r *commandRecorder) recordSettings(t *testing.T, variable func(flag string) string) map[string]string {
	r.add(kindConfigVariable, variable("config-file")+"="+configFile)
	r.add(kindConfigVariable, variable("print-config")+"=true")
	keys := map[string]string{}
	for _, flag := range slices.Sorted(maps.Keys(r.samples)) {
		if slices.Contains([]string{"help", "version", "config-file", "print-config"}, flag) {
			continue
		}
		args := []string{"--print-config"}
		if flag == "discovery-srv" {
			args = append(args, "--initial-cluster=sample") // the conflict prevents a DNS query
		}
		value := r.samples[flag]
		before, after := r.printConfig(t, nil, args...), r.printConfig(t, nil, append(args, "--"+flag+"="+value)...)
		for key := range after {
			if after[key] == value && before[key] != value {
				keys[flag] = key
			}
		}
		if keys[flag] == "" {
			t.Fatalf("%s --print-config does not print --%s=%s", r.name, flag, value)
		}
		r.add(kindVariable, variable(flag)+"="+value, keys[flag])
		r.add(kindKey, keys[flag]+"="+value)
	}
	return keys
}

// recordMember records what "quartet member" has taken over from etcd.
func (r *commandRecorder) recordMember(t *testing.T, help, source string) {
	keys := r.recordSettings(t, func(flag string) string {
		if regexp.MustCompile(`(?m)^ +--` + flag + `[ \[].*Quartet's own flag`).MatchString(help) {
			return variableName("QUARTET_MEMBER", flag)
		}
		return variableName("ETCD", flag)
	})
	for _, flag := range slices.Sorted(maps.Keys(keys)) {
		if strings.Contains(flag, "distributed-tracing") || flag == "corrupt-check-time" || flag == "watch-progress-notify-interval" ||
			flag == "max-learners" || flag == "snapshot-catchup-entries" || flag == "peer-skip-client-san-verification" {
			r.add(kindFlag, "--experimental-"+flag+"="+r.samples[flag]) // the name in etcd 3.5
			r.add(kindAlias, variableName("ETCD_EXPERIMENTAL", flag)+"="+r.samples[flag], keys[flag])
		}
	}
	find := func(file string, pattern *regexp.Regexp) [][]string {
		text, err := os.ReadFile(filepath.Join(source, "deploy", "internal", "etcdflags", file))
		must(t, err)
		matches := pattern.FindAllStringSubmatch(string(text), -1)
		if len(matches) == 0 {
			t.Fatalf("%s has no match for %v", file, pattern)
		}
		return matches
	}
	fileKeys := map[string]string{} // by flag
	for _, m := range find("file.go", sourceFileKey) {
		if fileKeys[m[2]] = m[1]; m[2] == "" {
			r.add(kindIgnoredKey, m[1]+"=sample")
		}
	}
	for _, m := range find("table.go", sourceHiddenFlag) {
		r.add(kindFlag, "--"+m[1]+"="+m[2])
		r.add(kindFlag, "--experimental-"+m[1]+"="+m[2])
		r.add(kindIgnoredKey, cmp.Or(fileKeys[m[1]], m[1])+"="+strconv.Quote(m[2]))
	}
}
