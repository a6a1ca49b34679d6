package backup

import (
	"crypto/rand"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/objects"
	"github.com/quartet-kv/quartet/deploy/internal/objects/objectstest"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func (f *fixture) bucketObjects(server objectstest.Gateway, suffix string) (found []minio.ObjectInfo) {
	for object := range server.Client.ListObjectsIter(f.ctx, objectstest.Bucket, minio.ListObjectsOptions{Recursive: true}) {
		if f.must(object.Err); strings.HasSuffix(object.Key, suffix) {
			found = append(found, object)
		}
	}
	return found
}

func TestVersitygw(t *testing.T) {
	tier.Release.Require(t)
	for _, kind := range objectstest.BucketKinds {
		t.Run(string(kind), func(t *testing.T) {
			server := objectstest.Versity(t, kind)
			f := newFixture(t, harness.Compact)
			f.target = server.URL
			value := make([]byte, 1<<20)
			for i := range 18 {
				rand.Read(value)
				f.ok(f.client.Put(f.ctx, fmt.Sprint("large/", i), string(value)))
			}
			f.startBackup("--base-interval=2s", "--retention=1s")
			pruned, first := f.stored, f.bucketObjects(server, ".base")[0]
			if !strings.Contains(first.ETag, "-") {
				t.Fatalf("the base of %d bytes was not uploaded in parts", first.Size)
			}
			f.killBackup()
			f.ok(f.client.Put(f.ctx, "after the kill", ""))
			f.restartBackup()
			f.waitFor("the pruning of the first revision", func() bool {
				return !slices.ContainsFunc(f.bucketObjects(server, ".base"), func(o minio.ObjectInfo) bool {
					return strings.Contains(o.Key, fmt.Sprintf("/%019d-", pruned))
				})
			})
			f.write(5)
			last := f.catchUp()
			f.stopBackup()
			f.run(f.program, "backup", "verify", "--from", f.target)
			f.checkRefused(toRevision(pruned))
			f.checkRestore(last)
			if kind != objectstest.Plain {
				f.checkRecoveryFromVersions(server, last)
			}
		})
	}
}

// checkRecoveryFromVersions overwrites a manifest, deletes every object, and runs the recovery commands of the manual.
func (f *fixture) checkRecoveryFromVersions(server objectstest.Gateway, revision int64) {
	store, err := objects.Open(f.target)
	f.must(err)
	overwritten := f.chains()[0] + "/manifest"
	f.must(store.Put(f.ctx, overwritten, strings.NewReader("x"), 1))
	for object, err := range store.List(f.ctx, "", "") {
		f.must(err)
		f.must(store.Delete(f.ctx, object.Name))
	}
	f.checkRefused()

	page, err := os.ReadFile("../../../docs/backup-s3.md")
	f.must(err)
	prelude := fmt.Sprintf(`cd %q; file=%q; export AWS_EC2_METADATA_DISABLED=true
		aws() { command aws --region us-east-1 --endpoint-url %q "$@"; }`, f.t.TempDir(), overwritten, server.Client.EndpointURL())
	for _, block := range regexp.MustCompile("(?s)```bash(.*?)```").FindAllStringSubmatch(string(page), -1) {
		f.t.Log(f.run("bash", "-euo", "pipefail", "-c", prelude+block[1]))
	}
	f.run(f.program, "backup", "verify", "--from", f.target)
	f.checkRestore(revision)
}
