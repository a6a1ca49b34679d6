package authn

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	_ "go.etcd.io/etcd/api/v3/etcdserverpb"
	_ "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	_ "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

func TestEveryMethodHasALevel(t *testing.T) {
	found := 0
	protoregistry.GlobalFiles.RangeFiles(func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			service := f.Services().Get(i)
			name := string(service.FullName())
			if strings.HasPrefix(name, "quartet.") || strings.HasPrefix(name, "opentelemetry.") { // that is called, not served
				continue
			}
			for k := range service.Methods().Len() {
				found++
				if full := "/" + string(service.FullName()) + "/" + string(service.Methods().Get(k).Name()); levels[full] == 0 {
					t.Errorf("%s has none", full)
				}
			}
		}
		return true
	})
	if found < len(levels)-5 { // Quartet's own methods are skipped
		t.Errorf("%d methods are known, %d have levels", found, len(levels))
	}
}
