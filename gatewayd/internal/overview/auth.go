package overview

import (
	"log/slog"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/consensus"
)

// ExpectsAuth is a key in the client settings of a member. Its value names the variable that gives the member a
// password for root.
const ExpectsAuth = "expects-auth"

// warnOfOpenCluster adds a warning to each member that expects auth. all has the responses of these members.
func warnOfOpenCluster(members []*gatewaypb.Member, all []answers) {
	for i, m := range members {
		variable := all[i].ordered.GetClientSettings()[ExpectsAuth]
		if variable != "" {
			addWarning(m, "has "+oneLine(variable)+", but auth is not enabled and every client has full access; "+
				"enable auth with etcdctl, or remove the variable")
		}
	}
}

// peerPortRisk returns a warning about a member that authenticates its clients but not its peers, or else "".
func (s *Server) peerPortRisk(member *consensuspb.Status) string {
	settings := member.GetClientSettings()
	enabled := s.AuthEnabled != nil && s.AuthEnabled()
	authenticates := enabled || s.RequiresCertificates || settings["client-cert-auth"] == "true"
	closed := enabled && len(member.GetMembers()) == 1 && settings[consensus.ClosesPeerPort] != ""
	if !authenticates || closed || settings[consensus.OpenPeerPort] == "" {
		return ""
	}
	return "requires no certificate on its peer port, so anyone who reaches that port bypasses auth and is root; " +
		"keep the port on a private network, or use " + oneLine(settings[consensus.OpenPeerPort])
}

// LogOpenPeerPort logs the warning about a member's peer port whenever it appears. Only one goroutine may call it.
func (s *Server) LogOpenPeerPort(member uint64, log *slog.Logger) {
	m, _ := s.Directory.View().Member(member)
	risk := s.peerPortRisk(m.Status)
	if risk != "" && risk != s.loggedRisk {
		log.Warn("the member "+risk, "name", m.Name)
	}
	s.loggedRisk = risk
}
