package objectstest

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

// BucketKind selects how a bucket protects its objects.
type BucketKind string

// The kinds of bucket. A locked bucket is versioned, and retains each version for a day in compliance mode.
const (
	Plain     BucketKind = "plain"
	Versioned BucketKind = "versioned"
	Locked    BucketKind = "locked"
)

// BucketKinds lists every kind of bucket.
var BucketKinds = []BucketKind{Plain, Versioned, Locked}

const (
	versityVariable      = "VERSITYGW_BINARY"
	startTimeout         = 30 * time.Second
	pollInterval         = 10 * time.Millisecond
	accessKey, secretKey = "backup", "secret"
)

// Gateway is a running versitygw, an S3 server that checks signatures and implements versions and locks.
type Gateway struct {
	// URL is a location for objects.Open.
	URL string
	// Client has every permission.
	Client *minio.Client
}

// Versity starts versitygw with an empty bucket, and puts the credentials into the test's environment. It skips the
// test unless VERSITYGW_BINARY names the program.
func Versity(t testing.TB, kind BucketKind) Gateway {
	t.Helper()
	program := os.Getenv(versityVariable)
	if program == "" {
		t.Skipf("run .ci/release, which sets %s", versityVariable)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	port, err := ports.Free(1)
	must(err)
	address := ports.Loopback(port)
	cmd := exec.Command(program, "--port", address, "--quiet", "posix", "--versioning-dir", t.TempDir(), t.TempDir())
	cmd.Env = []string{"ROOT_ACCESS_KEY=" + accessKey, "ROOT_SECRET_KEY=" + secretKey}
	child, err := harness.Spawn(cmd, filepath.Join(t.TempDir(), "output"))
	must(err)
	t.Cleanup(func() {
		child.Kill()
		t.Log(child.Output())
	})
	must(awaitListener(address))

	t.Setenv("AWS_ACCESS_KEY_ID", accessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", secretKey)
	t.Setenv("AWS_SESSION_TOKEN", "")
	client, err := minio.New(address, &minio.Options{Creds: credentials.NewEnvAWS()})
	must(err)
	must(client.MakeBucket(t.Context(), Bucket, minio.MakeBucketOptions{ObjectLocking: kind == Locked}))
	switch kind {
	case Plain:
	case Versioned:
		must(client.EnableVersioning(t.Context(), Bucket))
	case Locked:
		must(client.SetObjectLockConfig(t.Context(), Bucket, new(minio.Compliance), new(uint(1)), new(minio.Days)))
	}
	return Gateway{URL: "s3://" + Bucket + "/production?region=us-east-1&endpoint=http://" + address, Client: client}
}

func awaitListener(address string) error {
	for start := time.Now(); ; time.Sleep(pollInterval) {
		conn, err := net.DialTimeout("tcp", address, startTimeout)
		if err == nil {
			return conn.Close()
		}
		if time.Since(start) > startTimeout {
			return err
		}
	}
}
