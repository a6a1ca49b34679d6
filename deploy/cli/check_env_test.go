package cli

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
)

func checkEnv() error {
	root := command()
	root.SetOut(io.Discard)
	root.SetArgs([]string{"check-env"})
	return root.Execute()
}

func TestCheckEnvNamesEachBadVariable(t *testing.T) {
	skipIfShort(t)
	err := checkEnv()
	if err != nil {
		t.Fatalf("without variables: %v", err)
	}
	free := []string{ // any text is valid, or Compose checks it
		"QUARTET_BIND", "QUARTET_CHECK_IGNORE", "QUARTET_ENV_FILE", "QUARTET_GATEWAYD_CACHE_PREFIXES",
		"QUARTET_GATEWAYD_CORS", "QUARTET_GATEWAYD_HOST_WHITELIST",
	}
	for name := range readComposeFile(t, composeFiles[""])["check"].Environment {
		if !strings.HasPrefix(name, "QUARTET_") || slices.Contains(free, name) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, "/missing/"+strings.Repeat("x", 72))
			err := checkEnv()
			if err == nil || !strings.Contains(err.Error(), name) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestCheckEnvWantsCertificateAndCATogether(t *testing.T) {
	for set, missing := range map[string]string{
		"QUARTET_GATEWAYD_CERT_FILE": "QUARTET_TLS_CA",
		"QUARTET_TLS_CA":             "QUARTET_GATEWAYD_CERT_FILE",
	} {
		t.Run(set, func(t *testing.T) {
			t.Setenv(set, "some.crt")
			err := checkEnv()
			if !strings.Contains(fmt.Sprint(err), missing) {
				t.Errorf("got %v, want an error that names %s", err, missing)
			}
		})
	}
}

func TestCheckEnvOutputs(t *testing.T) {
	skipIfShort(t)
	const bucket = "s3://backups/production?endpoint=http://127.0.0.1:1"
	for _, test := range []struct{ name, settings, want string }{
		{"bucket", "QUARTET_BACKUP_URL=" + bucket + " AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret", ""},
		{"scheme in capitals", "QUARTET_BACKUP_URL=S" + bucket[1:] + " AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret", ""},
		{"bucket without secret", "QUARTET_BACKUP_URL=" + bucket + " AWS_ACCESS_KEY_ID=id", "QUARTET_BACKUP_SECRET"},
		{"bucket without credentials", "QUARTET_BACKUP_URL=" + bucket, "QUARTET_BACKUP_KEY_ID"},
		{"misspelled parameter", "QUARTET_BACKUP_URL=" + bucket + "&regoin=eu", "QUARTET_BACKUP_URL"},
		{"URL without scheme", "QUARTET_BACKUP_URL=backups/production", "QUARTET_BACKUP_URL"},
		{"writable directory", "QUARTET_BACKUP_DIR=.", ""},
		{"unusable directory", "QUARTET_BACKUP_DIR=missing", "QUARTET_BACKUP_DIR"},
		{"audit log in the output", "QUARTET_AUDIT_LOG_FILE=-", ""},
		{"audit log in a file", "QUARTET_AUDIT_LOG_FILE=audit.log", "QUARTET_AUDIT_LOG_FILE"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
			t.Setenv("AWS_CONFIG_FILE", os.DevNull)
			for _, name := range []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY", "AWS_SECRET_KEY"} {
				t.Setenv(name, "")
			}
			for setting := range strings.FieldsSeq(test.settings) {
				name, value, _ := strings.Cut(setting, "=")
				t.Setenv(name, value)
			}
			err := checkEnv()
			if (err == nil) != (test.want == "") || !strings.Contains(fmt.Sprint(err), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
		})
	}
}
