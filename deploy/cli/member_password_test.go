package cli

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func putAs(ctx context.Context, addr, user, password string) error {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{addr}, Username: user, Password: password, Context: ctx, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = client.Put(ctx, "k", "v")
	return err
}

func TestRootPasswordVariableProtectsANewCluster(t *testing.T) {
	t.Chdir(t.TempDir())
	password := strings.Repeat("secret", 20) // longer than bcrypt's limit
	t.Setenv("ETCD_ROOT_PASSWORD", password)
	args, _, addr := startCase{args: "--bcrypt-cost=4"}.prepare(t, ".")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	defer startMember(t, ctx, args...)()
	anonymous, root := putAs(ctx, addr, "", ""), putAs(ctx, addr, "root", password)
	if !errors.Is(anonymous, rpctypes.ErrUserEmpty) || root != nil {
		t.Errorf("an anonymous put: %v; a put of root: %v", anonymous, root)
	}
}

func TestRootPasswordVariableLeavesExistingDataOpen(t *testing.T) {
	t.Chdir(t.TempDir())
	args, _, addr := startCase{}.prepare(t, ".")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, password := range []string{"", "secret"} {
		t.Setenv("ETCD_ROOT_PASSWORD", password)
		stop := startMember(t, ctx, args...)
		err := putAs(ctx, addr, "", "")
		_, report := execute(ctx, "quartet", "doctor", "--data-dir=absent", "--endpoints="+addr)
		stop()
		warns := regexp.MustCompile(`WARN .*ETCD_ROOT_PASSWORD`).MatchString(report)
		if err != nil || warns != (password != "") || strings.Contains(report, "secret") {
			t.Errorf("with the password %q: an anonymous put: %v\n%s", password, err, report)
		}
	}
}
