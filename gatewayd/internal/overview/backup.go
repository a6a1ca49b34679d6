package overview

import "github.com/quartet-kv/quartet/proto/gatewaypb"

func (s *Server) backupFindings() []*gatewaypb.Finding { return nil }
