package gatewayd

import (
	"fmt"

	"github.com/quartet-kv/quartet/gatewayd/internal/audit"
	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/gatewayd/internal/slowlog"
)

// openRequestLogs returns the slow-request log and, if it is enabled, the audit log.
func (g *Gatewayd) openRequestLogs() (logs []request.Observer, closeLogs func(), err error) {
	c := g.config
	slow := slowlog.New(slowlog.Thresholds{Apply: c.WarningApplyDuration, Unary: c.WarningUnaryDuration}, g.log, g.deps.Metrics)
	lost := audit.NewLostCounter(g.deps.Metrics)
	if c.AuditLogFile == "" {
		return []request.Observer{slow.Observe}, func() {}, nil
	}
	writes, err := audit.Open(c.AuditLogFile, g.name, g.log, lost)
	if err != nil {
		return nil, nil, fmt.Errorf("--audit-log-file: %w", err)
	}
	return []request.Observer{slow.Observe, writes.Observe}, writes.Close, nil
}
