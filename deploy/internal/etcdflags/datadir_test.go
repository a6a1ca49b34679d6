package etcdflags_test

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestDefaultDataDirectoryIsNamed(t *testing.T) {
	dir, err := filepath.Abs("default.etcd")
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		args  []string
		warns bool
	}{
		{warns: true},
		{args: []string{"--config-file", writeFile(t, "log-level: info\n")}, warns: true},
		{args: []string{"--data-dir=default.etcd"}},
	} {
		c, err := parse(t, nil, tc.args...)
		text := strings.Join(c.Warnings, "\n")
		if err != nil || strings.Contains(text, dir) != tc.warns {
			t.Errorf("%+v: warnings %q, error %v", tc, text, err)
		}
	}
}
