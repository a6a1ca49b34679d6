package etcdflags_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestRootPasswordVariables(t *testing.T) {
	const variable, file = "ETCD_ROOT_PASSWORD=secret", " ETCD_ROOT_PASSWORD_FILE="
	const join = "--initial-cluster-state=existing"
	long := strings.Repeat("secret", 12)
	for _, tc := range []struct {
		input
		want           string
		warns, refused bool
	}{
		{input: input{env: variable + " ALLOW_NONE_AUTHENTICATION=yes"}, want: "secret"},
		{input: input{env: variable, file: "name: a\n"}, want: "secret"},
		{input: input{env: variable + file + writeFile(t, "other secret\n")}, want: "other secret"},
		{input: input{env: variable + " BITNAMI_ROOT_DIR=/opt/bitnami ETCD_DAEMON_USER=etcd"}, warns: true},
		{input: input{env: variable + " ETCD_DAEMON_USER=etcd"}, want: "secret", warns: true},
		{input: input{env: variable + long}, want: long, warns: true},
		{input: input{env: variable + file + "absent"}, want: "secret", warns: true},
		{input: input{env: file + "absent", args: join}, warns: true},
		{input: input{env: "QUARTET_ROOT_PASSWORD=secret"}, warns: true, refused: true},
		{input: input{env: "QUARTET_GATEWAYD_ROOT_PASSWORD=secret"}, warns: true, refused: true},
		{input: input{env: "QUARTET_ROOT_PASSWORD=secret", args: join}, warns: true},
		{input: input{env: variable + " QUARTET_ROOT_PASSWORD=secret"}, want: "secret", warns: true},
		{input: input{env: file + "secret"}, refused: true},
		{input: input{env: file + writeFile(t, "\n")}, refused: true},
	} {
		c, err := tc.parse(t)
		if c.Gateway.NewClusterPassword != tc.want || (len(c.Warnings) > 0) != tc.warns || (err != nil) != tc.refused {
			t.Errorf("%+v: password %q, warnings %q, error %v", tc, c.Gateway.NewClusterPassword, c.Warnings, err)
		}
		if messages := fmt.Sprint(c.Warnings, c.WithoutEffect, err); strings.Contains(messages, "secret") {
			t.Errorf("%+v: a password is in %s", tc, messages)
		}
	}
}
