package stored

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// ChooseEngine returns the engine that a store with this configuration runs on, and the engine that its directory has,
// which is empty for a new directory. It returns an error if the store would refuse the engine or its options.
// It uses only DataDir, Engine and EngineOptions, and changes no file.
func (c *Config) ChooseEngine() (chosen, present string, err error) {
	dir := &datadir.Dir{DataDir: c.DataDir, Engine: c.Engine}
	if present, err = dir.Detect(); err != nil {
		return "", "", err
	}
	chosen = cmp.Or(c.Engine, present, EngineBadger)
	if chosen == EngineMemory && present != "" {
		return "", "", fmt.Errorf("--engine=memory: %s holds a store of the engine %s; omit --engine, or use another directory", c.DataDir, present)
	}
	if dir.Engine = chosen; c.Engine == "" {
		err = dir.CheckEngine()
	} else if chosen != EngineMemory {
		err = CheckDurableEngine(chosen)
	}
	if err != nil {
		return "", "", err
	}
	options, err := parseEngineOptions(c.EngineOptions)
	if err != nil {
		return "", "", err
	}
	if err := datadir.CheckEngineOptions(chosen, options); err != nil {
		return "", "", fmt.Errorf("--engine-option: %w", err)
	}
	return chosen, present, nil
}

// parseEngineOptions returns the values of a list of NAME=VALUE by name. The last value of a name counts.
func parseEngineOptions(list []string) (map[string]string, error) {
	options := map[string]string{}
	for _, option := range list {
		name, value, ok := strings.Cut(option, "=")
		if !ok || name == "" || strings.ContainsAny(option, `,"`) { // lists of options are separated by commas
			return nil, fmt.Errorf("--engine-option=%s: use NAME=VALUE, without commas or quotation marks", option)
		}
		options[name] = value
	}
	return options, nil
}

// planSwap makes the store use its directory under the present engine until the swap. The options belong to the new engine.
func (s *Stored) planSwap(present string) {
	old := *s.dir
	old.Engine, old.EngineOptions = present, nil
	s.dir, s.swapTo = &old, s.dir
}

// ReportHealth makes the store call set with false while it swaps its engine, and with true afterwards. It must be
// called before Run.
func (s *Stored) ReportHealth(set func(serving bool)) {
	s.setHealth = set
	set(s.swapTo == nil)
}

// swap replaces the index with one of the configured engine, and opens the store.
func (s *Stored) swap(proceed datadir.ProceedFunc) (*rowstore.Store, error) {
	old, start := s.dir, time.Now()
	s.setHealth(false)
	s.log.Warn("engine swap started; the store serves no requests until it is done", "from", old.Engine, "to", s.swapTo.Engine)
	if err := old.Swap(s.swapTo, proceed); err != nil {
		return nil, err
	}
	s.dir, s.swapTo = s.swapTo, nil
	s.log.Info("engine swap finished", "from", old.Engine, "to", s.dir.Engine, "took", time.Since(start))
	rows, err := s.dir.Open(proceed)
	if err != nil {
		return nil, err
	}
	return rows, old.RemoveAside(rows)
}
