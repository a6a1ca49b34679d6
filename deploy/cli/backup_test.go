package cli

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"
)

func TestBackupRefusesBadInputAndWritesNoData(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("QUARTET_USER", "")
	err := os.MkdirAll("full/store/badger", 0o700)
	if err != nil {
		t.Fatal(err)
	}
	const members = " --name a --initial-cluster a=http://localhost:2380,b=http://localhost:2381"
	// A failed restore leaves an empty work directory, which keeps a member from starting empty.
	reserved := map[string]string{
		"restore --from full": "quartet-data", "restore --from b --identity-file x": "quartet-data",
		"restore --from b" + members: "a.etcd",
	}
	for line, want := range map[string]string{
		"restore":                            "--from is required",
		"run":                                "--to is required",
		"run --to ftp://x":                   "--to: ",
		"run --to b --flush-interval 0":      "--flush-interval",
		"run --to b --base-interval -1s":     "--base-interval",
		"run --to b --base-bytes -1":         "--base-bytes",
		"run --to b --retention -1s":         "--retention",
		"run --to b --temp-dir absent":       "--temp-dir",
		"run --to b --password secret":       "--password requires --user",
		"run --to b --encrypt-to age1x":      "--encrypt-to",
		"run --to b --encrypt-to=":           "--encrypt-to",
		"verify --from b --max-age -1s":      "--max-age",
		"restore --from b --identity-file x": "--identity-file",
		"list":                               "--from is required",
		"list --from b":                      "no backup found",
		"list --from b -w yaml":              "--write-out",
		"verify --from full":                 "no backup found",
		"restore --from full":                "no backup found",
		"restore --from b --data-dir full":   "not empty",
		"restore --from b --to-revision 0":   "at least 1",
		"restore --from b --to-time 14:05":   "RFC 3339",
		"restore --from b --to-revision 1 --to-time 2026-01-31T14:05:00Z": "exclude each other",
		"restore --from b --engine memory":                                "--engine",
		"restore --from b --members -1":                                   "--members",
		"restore --from b --output full":                                  "exists",
		"restore --from b --output absent/f":                              "not a directory",
		"restore --from b --output f --data-dir d":                        "takes no --data-dir",
		"restore --from b" + members:                                      "same revision",
	} {
		root := command()
		root.SetArgs(strings.Fields("backup " + line))
		root.SetOut(io.Discard)
		if err := root.Execute(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want one with %q", line, err, want)
		}
		if dir := reserved[line]; dir != "" {
			if err := errors.Join(os.Remove(dir+"/restore.unfinished"), os.Remove(dir)); err != nil {
				t.Errorf("%s: %v", line, err)
			}
		}
		if entries, _ := os.ReadDir("."); len(entries) != 1 {
			t.Fatalf("%s: the directory now holds %v", line, entries)
		}
	}
}

func TestBackupTakesEtcdctlsPasswordAndTLSFlags(t *testing.T) {
	t.Setenv("QUARTET_USER", "backup:nightly")
	o := backupRunOptions{password: "a:b", skipVerify: true, client: addClientFlags(command().Flags())}
	c, err := o.clientConfig()
	if err != nil || c.Username != "backup:nightly" || c.Password != "a:b" || c.TLS == nil || !c.TLS.InsecureSkipVerify {
		t.Fatalf("got %+v, %v", c, err)
	}
}
