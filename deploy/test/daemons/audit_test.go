package daemons

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// auditLine waits for the line about a key with the given prefix.
func (e *endpoint) auditLine(prefix string) (line string) {
	pattern := regexp.MustCompile(`.*"key":"` + prefix + `.*\n`)
	eventually(e.t, "the audit log has the key "+prefix, func() bool {
		line = pattern.FindString(read(e.dir + "/audit"))
		return line != ""
	})
	return line
}

func TestAuditLogNamesTheCertificateOnEachRoute(t *testing.T) {
	skipIfShort(t)
	certs := newCertificates(t)
	for certificate, c := range map[string]struct{ flags, want string }{
		"alice":    {mutualTLS + "--client-cert-auth", `"certificate":"alice",`},
		"unusual":  {mutualTLS, `"certificate":"Zoë\\n",`},
		"nameless": {mutualTLS, `"certificate":"app.example",`},
		"bob":      {flags: serverTLS}, // not verified
	} {
		t.Run(certificate, func(t *testing.T) {
			e := startMember(t, certs, c.flags+" --audit-log-file=$dir/audit")
			caller := visitor{certificate: certificate}
			for route := range strings.FieldsSeq(writeRoutes) {
				caller.put(e, route, route)
			}
			_, err := v3lockpb.NewLockClient(caller.grpc(e)).Lock(testContext(t), &v3lockpb.LockRequest{Name: []byte("lock")})
			check(t, err)
			_, err = v3electionpb.NewElectionClient(caller.grpc(e)).Campaign(testContext(t), &v3electionpb.CampaignRequest{Name: []byte("election")})
			check(t, err)
			caller.request(e, http.MethodPost, e.http+"/v3/lock/lock", `{"name":"bXV0ZXg="}`)
			for key := range strings.FieldsSeq(writeRoutes + " lock election mutex") {
				line := e.auditLine(key)
				if !strings.Contains(line, `"user":"",`+c.want+`"method"`) {
					t.Errorf("want %s in %s", c.want, line)
				}
			}
		})
	}
}
