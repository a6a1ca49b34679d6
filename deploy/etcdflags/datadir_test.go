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
		env            string
		args           []string
		warns, bitnami bool
	}{
		{warns: true},
		{args: []string{"--config-file", writeFile(t, "log-level: info\n")}, warns: true},
		{env: "ALLOW_NONE_AUTHENTICATION=yes", warns: true, bitnami: true},
		{env: "ETCD_ROOT_PASSWORD=secret", warns: true, bitnami: true},
		{env: "ETCD_ROOT_PASSWORD_FILE=" + writeFile(t, "secret"), warns: true, bitnami: true},
		{env: "ALLOW_NONE_AUTHENTICATION=yes ETCD_DATA_DIR=/bitnami/etcd/data"},
		{args: []string{"--data-dir=default.etcd"}},
	} {
		c, err := parse(t, strings.Fields(tc.env), tc.args...)
		text := strings.Join(c.Warnings, "\n")
		if err != nil || strings.Contains(text, dir) != tc.warns || strings.Contains(text, "ETCD_DATA_DIR=/bitnami/etcd/data") != tc.bitnami {
			t.Errorf("%+v: warnings %q, error %v", tc, text, err)
		}
	}
}
