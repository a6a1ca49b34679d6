package backup

import (
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// fill makes the target refuse every write until files are deleted, as a full disk does.
func (m *memoryTarget) fill() {
	used := func() (bytes int) {
		for _, data := range m.files {
			bytes += len(data)
		}
		return bytes
	}
	m.with(func() {
		quota := used()
		m.refuse = func(operation, _ string, size int) bool { return operation == "put" && used()+size > quota }
	})
}

func TestFullTargetIsPruned(t *testing.T) {
	for _, when := range []string{"while running", "at the start", "before a new chain"} {
		t.Run(when, func(t *testing.T) {
			simulate(t, func(f *fixture) {
				f.config.BaseInterval = 2 * time.Second
				f.record(80)
				f.config.BaseInterval, f.config.Retention = 20*time.Second, 30*time.Second
				if when == "at the start" {
					f.target.fill()
					time.Sleep(time.Minute)
				}
				stop := f.start()
				if when != "at the start" {
					f.target.fill()
				}
				if when == "before a new chain" {
					f.source.with(func() { f.source.cluster++ })
				}
				f.load(4)
				time.Sleep(2 * time.Minute)
				f.must(stop())
				if r := f.wantComplete(); r.FirstRevision != f.source.revision() {
					f.Fatalf("got %+v, want only new bases", r)
				}
			})
		})
	}
}

func TestLastingFailureRepeatsFewCostlySteps(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates ten minutes for each fault")
	}
	const outage, stepsMax = 10 * time.Minute, 10
	faults := []string{"full temporary directory", "every chain ends", "list ", "list .base", "list /changes/", "delete "}
	for _, suffix := range []string{"", ".base", ".changes", manifestName} {
		faults = append(faults, "get "+suffix, "put "+suffix)
	}
	for _, fault := range faults {
		for _, chain := range []string{"resumed", "new"} {
			t.Run(fault+","+chain, func(t *testing.T) {
				simulate(t, func(f *fixture) {
					f.config.BaseInterval = time.Second
					f.record(12)
					f.config.BaseInterval, f.config.Retention, f.source.auth = 0, time.Second, "changed"
					f.config.BaseBytes = 1 // a base is due
					if chain == "new" {
						f.source.cluster++
					}
					start := time.Now()
					failing := func() bool { return time.Since(start) > claimDelay && time.Since(start) < outage }
					steps := map[string]*atomic.Int64{"snapshot": {}, "put": {}, "get": {}}
					refused, suffix, _ := strings.Cut(fault, " ")
					f.target.refuse = func(operation, name string, _ int) bool {
						if count := steps[operation]; count != nil && strings.HasSuffix(name, ".base") {
							count.Add(1)
							if fault == "every chain ends" && operation == "put" && failing() {
								f.source.with(func() { f.source.cluster++ })
							}
						}
						return operation == refused && strings.HasSuffix(name, suffix) && (failing() || name != writerName && time.Since(start) < outage)
					}
					f.source.onSnapshot = func() {
						if steps["snapshot"].Add(1); fault == "full temporary directory" && time.Since(start) < outage {
							_ = os.RemoveAll(f.writer.tempDir) // the snapshot cannot be written
						}
					}
					stop := f.start()
					f.load(4)
					time.Sleep(outage - 5*time.Second)
					for step, limit := range map[string]int64{"snapshot": stepsMax, "put": stepsMax, "get": stepsMax * readAttempts} {
						if count := steps[step].Load(); count > limit {
							f.Errorf("%s of a base: %d times in %v", step, count, outage)
						}
					}
					time.Sleep(2 * time.Minute)
					f.must(stop())
					f.wantComplete()
				})
			})
		}
	}
}

func TestServerMayTakeMinutesToCommitABase(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.target.baseDelay = 5 * time.Minute
		f.start()
		time.Sleep(f.target.baseDelay + time.Minute)
		f.wantComplete()
	})
}
