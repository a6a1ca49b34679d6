package harness

import (
	"context"
	"strings"

	"github.com/quartet-kv/quartet/deploy/internal/split"
)

// supervisor is the process of `quartet up`; in split the daemons are its children,
// listed in split.TableName in its data directory.
const supervisor = "quartet"

// adopt adds the daemons that the supervisor lists, and tells whether it has.
func (c *Cluster) adopt() (bool, error) {
	rows, err := split.ReadTable(c.dataDir(supervisor))
	if err != nil || len(rows) == 0 {
		return false, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.daemons = nil
	for _, r := range rows {
		c.daemons = append(c.daemons, r.Name)
		c.mu.procs[r.Name] = &process{
			Process: Process{Name: r.Name, PID: r.PID, Address: r.Address, Command: strings.Join(r.Command, " ")},
			argv:    c.opts.daemonCommand(r.Command),
		}
	}
	return true, nil
}

// waitAdopt waits for the list: the supervisor writes it while it starts.
func (c *Cluster) waitAdopt(ctx context.Context) error {
	return waitFor(ctx, split.TableName, func() (bool, error) {
		if done, err := c.adopt(); done || err != nil {
			return done, err
		}
		return false, c.checkRunning()
	})
}
