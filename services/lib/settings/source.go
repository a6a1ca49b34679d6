package settings

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// Commands are those that a file may have sections for.
var Commands = []string{"consensusd", "stored", "leased", "gatewayd", "up", "nats"}

// Flags of every Source.
const (
	fileFlag  = "config-file"
	printFlag = "print-config"
)

// Source fills the flags of one command.
type Source struct {
	// Alone, if set, reports whether the command runs all daemons in its own process.
	Alone func() bool

	command string
	fs      *pflag.FlagSet
	file    string
	print   bool
	from    Origins
	// warnings names the input that Load has not used.
	warnings []string
}

// New adds --config-file and --print-config to the flags of a command, one of
// Commands.
func New(command string, fs *pflag.FlagSet) *Source {
	s := &Source{command: command, fs: fs, from: Origins{}}
	fs.StringVar(&s.file, fileFlag, "", "YAML file that sets flags by name, optionally in one section per command; empty reads no file")
	fs.BoolVar(&s.print, printFlag, false, "print each setting and its source, validate the configuration, and exit")
	return s
}

// Load sets the flags that are not on the command line, runs the checks, and reports every violation with the origin
// of its value. With --print-config it writes the configuration to out, followed by the warnings as comments, and done
// is true. Otherwise the caller must call LogWarnings. The checks do not run if a flag has an unusable password.
func (s *Source) Load(out io.Writer, checks ...func() error) (done bool, err error) {
	AdviseVariables(s.fs, func(string) string { return "QUARTET_" + s.command + "_" })
	err = s.from.SetFromVariables(s.fs, "QUARTET_"+s.command+"_", os.Environ())
	if s.file != "" {
		err = errors.Join(err, s.fromFile())
	}
	if unusable := CheckPasswords(s.fs); unusable != nil {
		err = errors.Join(err, s.from.Explain(unusable))
		checks = nil
	}
	for _, check := range checks {
		err = errors.Join(err, s.from.Explain(check()))
	}
	s.warnings = slices.Concat(s.warnings, s.ignoredVariables(), IgnoredFlags(s.fs))
	if s.print {
		err = errors.Join(err, s.write(out))
		for _, warning := range s.warnings {
			fmt.Fprintln(out, "# warning:", warning)
		}
	}
	return s.print, err
}

// LogWarnings logs the variables, flags and keys that have no effect on the command.
func (s *Source) LogWarnings(log *slog.Logger) {
	for _, warning := range s.warnings {
		log.Warn(warning)
	}
}

// ignoredVariables returns the warnings about the environment. Separate daemons often share one environment, so they
// skip each other's variables. A command that is Alone has no separate daemons that could read those.
func (s *Source) ignoredVariables() []string {
	prefix := VariableName("QUARTET_"+s.command, "_")
	env := Variables(os.Environ(), "")
	if s.Alone == nil || !s.Alone() {
		maps.DeleteFunc(env, func(name, _ string) bool {
			return serverPrefix.MatchString(name) && !strings.HasPrefix(name, prefix) && !strings.HasPrefix(name, "QUARTET_MEMBER_")
		})
	}
	return IgnoredVariables(env, VariableNames(s.fs, prefix))
}

// write writes the configuration in the form of a file.
func (s *Source) write(out io.Writer) error {
	var rows []Row
	s.fs.VisitAll(func(f *pflag.Flag) {
		if f.Name != fileFlag && f.Name != printFlag && f.Name != "help" {
			rows = append(rows, Row{Key: s.command + "." + f.Name, Flag: f, Comment: s.origin(f.Name), Unset: s.origin(f.Name) == ""})
		}
	})
	return Write(out, rows)
}

// origin returns what has set a flag, or "" if nothing has.
func (s *Source) origin(flag string) string {
	if s.from[flag] == "" && s.fs.Changed(flag) {
		return "command line"
	}
	return s.from[flag]
}

func (s *Source) fromFile() error {
	entries, others, err := s.entries()
	if s.command == "up" && len(others) > 0 {
		s.warnings = append(s.warnings, fmt.Sprintf("%s: these keys are ignored, because they are for separate daemons: %s", s.file, strings.Join(others, ", ")))
	}
	if err != nil {
		return fmt.Errorf("--%s: %w", fileFlag, err)
	}
	var all []error
	for _, e := range entries {
		at := fmt.Sprintf("%s:%d", s.file, e.Line)
		f := s.fs.Lookup(e.Key) // the key may be an alias
		switch {
		case f != nil && s.origin(f.Name) != "":
		case f == nil || f.Name == fileFlag || f.Name == printFlag:
			all = append(all, fmt.Errorf("%s: %s has no flag --%s; `quartet %s --help` lists its flags; put the flags of another command in a section named after that command", at, s.command, e.Key, s.command))
		default:
			s.from[f.Name] = at
			fileProperty.Set(s.fs, f.Name, at)
			if err := cmp.Or(Set(s.fs, f.Name, e.Values), CheckFileValue(f)); err != nil {
				all = append(all, fmt.Errorf("%s: %w", at, err))
			}
		}
	}
	return errors.Join(all...)
}

// entries returns the file's entries for this command, in order of precedence, and the keys of other commands' sections.
func (s *Source) entries() (entries []Entry, others []string, err error) {
	all, err := Read(s.file)
	var own, shared []Entry
	for _, e := range slices.Backward(all) {
		section, name, under := strings.Cut(e.Key, ".")
		switch {
		case under && section == s.command:
			e.Key = name
			own = append(own, e)
		case !under && e.Null && slices.Contains(Commands, section): // an empty section; with a value, it is a flag such as --nats
		case !under || !slices.Contains(Commands, section):
			shared = append(shared, e)
		default:
			others = append(others, e.Key)
		}
	}
	return append(own, shared...), others, err
}

// Again returns what reads the value of one flag from the file anew, or nil if
// the file has no say in it.
func (s *Source) Again(flag string) func() (string, error) {
	if s.file == "" || (s.origin(flag) != "" && !strings.HasPrefix(s.from[flag], s.file+":")) {
		return nil
	}
	return func() (string, error) {
		entries, _, err := s.entries()
		if i := slices.IndexFunc(entries, func(e Entry) bool { return e.Key == flag }); i >= 0 && err == nil {
			return strings.Join(entries[i].Values, ","), nil
		}
		return s.fs.Lookup(flag).DefValue, err
	}
}
