package daemon_test

import (
	"errors"
	"log"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/grpclog"

	"github.com/quartet-kv/quartet/services/lib/daemon"
)

func TestMain(m *testing.M) {
	daemon.SetDefaultLog(slog.Default()) // the first call must precede any use of gRPC
	m.Run()
}

func TestLogFormats(t *testing.T) {
	const ts, caller = `\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}(Z|[+-]\d{4})`, `daemon/log_etcd_test.go:\d+`
	for format, want := range map[string]string{
		"json": `^{"level":"warn","ts":"` + ts + `","caller":"` + caller + `","msg":"slow",` +
			`"attr-level":1,"attr-msg":"m","error":"e","g.took":"1.5s"}\n$`,
		"console": `^` + ts + `\twarn\t` + caller + `\tslow\t{"attr-level": 1, .*}\n$`,
		"text":    `^time=\S+ level=WARN msg=slow level=1 msg=m err=e g.took=1.5s\n$`,
	} {
		var out strings.Builder
		logger := (&daemon.LogFlags{Level: "Warning", Format: format}).New(t.Context(), &out, nil).With("level", 1)
		logger.Info("hidden")
		logger.Warn("slow", "msg", "m", "err", errors.New("e"), slog.Group("g", "took", 1500*time.Millisecond))
		if !regexp.MustCompile(want).MatchString(out.String()) {
			t.Errorf("%s: got %s", format, &out)
		}
	}
}

func TestLogsHidePasswordsInURLs(t *testing.T) {
	for _, format := range []string{"json", "console", "text"} {
		var out strings.Builder
		logger := (&daemon.LogFlags{Format: format}).New(t.Context(), &out, nil).With("url", "http://a:secret@h:1")
		logger.Warn("dial http://b:secret@h:1", "err", errors.New(`parse "http://c:secret@h:1"`), "urls", []string{"http://d:secret@h:1"})
		if strings.Contains(out.String(), "secret") || strings.Count(out.String(), ":xxxxx@h:1") != 4 {
			t.Errorf("%s: got %s", format, &out)
		}
	}
}

func TestLibrariesLogThroughTheDefaultLog(t *testing.T) {
	var out strings.Builder
	defer slog.SetDefault(slog.Default())
	defer log.SetOutput(log.Writer())
	daemon.SetDefaultLog((&daemon.LogFlags{Format: "json"}).New(t.Context(), &out, nil))
	log.Print("from log")
	grpclog.Warning("hidden")
	grpclog.Error("broken")
	want := `^{"level":"warn",.*log_etcd_test.go.*"msg":"from log"}\n{"level":"error",.*"msg":"grpc: broken"}\n$`
	if !regexp.MustCompile(want).MatchString(out.String()) {
		t.Errorf("got %s", &out)
	}
}
