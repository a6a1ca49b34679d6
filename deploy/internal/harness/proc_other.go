//go:build unix && !linux

package harness

import (
	"errors"
	"syscall"
	"time"
)

var errNoProc = errors.New("measuring the resource usage of processes requires Linux's /proc")

func processAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

func pidRunning(pid int) bool { return syscall.Kill(pid, 0) == nil }

func processCPU(int) (time.Duration, error) { return 0, errNoProc }

func processPeakRSS(int) (int64, error) { return 0, errNoProc }

func pidStopped(int) bool { return true }

func processFootprint(int) (Footprint, error) { return Footprint{}, errNoProc }

func processActivity(int) (Activity, error) { return Activity{}, errNoProc }
