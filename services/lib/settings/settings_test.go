package settings_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/lib/settings"
)

// flags are those of a daemon that has every kind.
type flags struct {
	fs       *pflag.FlagSet
	source   *settings.Source
	dir, log *string
	limit    *int
	seeds    *[]string
}

func newFlags() flags {
	fs := pflag.NewFlagSet("stored", pflag.ContinueOnError)
	return flags{
		source: settings.New("stored", fs), fs: fs,
		dir: fs.String("data-dir", "", ""), log: fs.String("log-level", "info", ""),
		limit: fs.Int("limit", 1, ""), seeds: fs.StringSlice("seed", []string{"default"}, ""),
	}
}

func (f *flags) load(t *testing.T, file string, args ...string) (printed string, err error) {
	t.Helper()
	if file != "" {
		path := filepath.Join(t.TempDir(), "quartet.yaml")
		if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
		args = append(args, "--config-file="+path)
	}
	if err := f.fs.Parse(args); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	_, err = f.source.Load(&out)
	return out.String(), err
}

func TestTheNearestSourceWins(t *testing.T) {
	t.Setenv("QUARTET_STORED_LIMIT", "5")
	t.Setenv("QUARTET_STORED_DATA_DIR", "/environment")
	const cluster = `
log-level: warn
limit: 3
gatewayd: &shared {data-dir: /gateway, limit: 2}
leased:
stored:
  seed: [a, b]
  log-level: error
  <<: *shared
`
	f := newFlags()
	if _, err := f.load(t, cluster, "--data-dir=/command"); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprintf("%s %d %s %s", *f.dir, *f.limit, *f.log, *f.seeds); got != "/command 5 error [a b]" {
		t.Errorf("got %s", got)
	}
}

func TestSectionGoesBeforeTheTop(t *testing.T) {
	f := newFlags()
	if _, err := f.load(t, "limit: 3\nstored: {limit: 4}\n"); err != nil || *f.limit != 4 {
		t.Errorf("limit %d, %v", *f.limit, err)
	}
}

func TestEveryMistakeIsNamedWithItsLine(t *testing.T) {
	t.Setenv("QUARTET_STORED_LIMIT", "x")
	f := newFlags()
	_, err := f.load(t, "limti: 3\nstored:\n  seed:\n    - a\n  engine: x\nother: {a: b}\n")
	if err == nil {
		t.Fatal("accepted")
	}
	for _, want := range []string{"QUARTET_STORED_LIMIT=x", "yaml:1: ", "yaml:5: ", "--engine", "yaml:6: ", "--other.a"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q is not named in:\n%v", want, err)
		}
	}
	for _, file := range []string{"limit: 1\nlimit: 2\n", "- a\n", "seed: [{a: b}]\n", "limit: x\n", "limit: [1, 2]\n", "limit: 1\n---\nseed: a\n"} {
		f := newFlags()
		if _, err := f.load(t, file); err == nil {
			t.Errorf("%q is accepted", file)
		}
	}
}

func TestPrintedConfigurationIsAFile(t *testing.T) {
	f := newFlags()
	printed, err := f.load(t, "seed: []\n", "--print-config", "--data-dir=/d: #1")
	if err != nil || !strings.Contains(printed, "command line") || len(*f.seeds) != 0 || !f.fs.Changed("seed") {
		t.Errorf("%v, seeds %q, printed:\n%s", err, *f.seeds, printed)
	}
	again := newFlags()
	if _, err := again.load(t, printed); err != nil || *again.dir != "/d: #1" || len(*again.seeds) != 0 {
		t.Errorf("%v, %q %q from:\n%s", err, *again.dir, *again.seeds, printed)
	}
}

func TestOneFlagIsReadAgain(t *testing.T) {
	path := filepath.Join(t.TempDir(), "quartet.yaml")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("stored: {log-level: warn}\n")
	f := newFlags()
	if _, err := f.load(t, "", "--config-file="+path, "--limit=3"); err != nil {
		t.Fatal(err)
	}
	again := f.source.Again("log-level")
	write("stored: {log-level: debug}\n")
	if level, err := again(); level != "debug" || err != nil {
		t.Errorf("%q, %v", level, err)
	}
	write("stored: {}\n")
	if level, err := again(); level != "info" || err != nil {
		t.Errorf("the default: %q, %v", level, err)
	}
	if f.source.Again("limit") != nil {
		t.Error("the command line said the limit, the file has no say in it")
	}
}

func TestEmptyVariableIsUnset(t *testing.T) {
	t.Setenv("QUARTET_STORED_LIMIT", "")
	t.Setenv("QUARTET_STORED_LOG_LEVEL", "")
	f := newFlags()
	_, err := f.load(t, "limit: 3\n")
	if err != nil || *f.limit != 3 || *f.log != "info" {
		t.Errorf("limit %d, level %q, %v", *f.limit, *f.log, err)
	}
	f = newFlags()
	settings.EmptyVariable.Mark(f.fs, "log-level")
	_, err = f.load(t, "")
	if err != nil || *f.log != "" {
		t.Errorf("an empty variable that counts: level %q, %v", *f.log, err)
	}
}

func TestFailedCheckNamesTheVariable(t *testing.T) {
	t.Setenv("QUARTET_STORED_LIMIT", "5")
	t.Setenv("QUARTET_STORED_DATA_DIR", "/data")
	_, err := newFlags().source.Load(nil, func() error { return errors.New("--limit=5: too high for --seed; lower --limit") })
	const want = "--limit=5: too high for --seed; lower --limit\n--limit is set by QUARTET_STORED_LIMIT"
	if fmt.Sprint(err) != want {
		t.Errorf("got %v", err)
	}
}

func TestSpellings(t *testing.T) {
	fs := pflag.NewFlagSet("stored", pflag.ContinueOnError)
	fs.Bool("switch", false, "")
	fs.Duration("age", 0, "")
	fs.String("engine", "", "")
	fs.String("name", "", "")
	fs.String("tls-min-version", "", "")
	settings.Caseless.Mark(fs, "engine")
	settings.TLSVersion.Mark(fs, "tls-min-version")
	settings.AcceptSpellings(fs)
	for assignment, want := range map[string]string{ // an empty result is a refusal
		"switch=Yes": "true", "switch=OFF": "false", "switch=1": "true", "switch=maybe": "", "switch=": "",
		"age=7d": "168h0m0s", "age=1.5D": "36h0m0s", "age=1d12h": "36h0m0s", "age=-1d": "-24h0m0s", "age=1ns": "1ns", "age=0": "0s",
		"age=7": "", "age=d": "", "age=1.2.3d": "", "age=7days": "", "age=1M": "", "age=999999d": "",
		"engine=Pebble": "pebble", "name=Pebble": "Pebble", "tls-min-version=Tls1.3": "TLS1.3",
	} {
		name, value, _ := strings.Cut(assignment, "=")
		err := fs.Set(name, value)
		got := fs.Lookup(name).Value.String()
		if (err != nil) != (want == "") || (err == nil && got != want) {
			t.Errorf("%s: got %q, %v", assignment, got, err)
		}
	}
}
