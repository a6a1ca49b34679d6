package robustness

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// The wall clock belongs to the machine, a time namespace moves only the monotonic
// ones, and a Go program asks the kernel without any library that could be another. So
// the program is compiled with a time.Now of its own: each process's wall clock is
// right for seven seconds and an hour ahead for the next seven.
const (
	now  = "sec, nsec, mono := runtimeNow()\n"
	jump = "if (mono-startNano)/7e9%2 == 1 {\n sec += 3600\n}\n"
)

// jumpingClocks writes an overlay for the compiler into dir.
func jumpingClocks(ctx context.Context, dir string) (string, error) {
	root, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return "", err
	}
	path := filepath.Join(strings.TrimSpace(string(root)), "src", "time", "time.go")
	text, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	jumping := strings.Replace(string(text), now, now+jump, 1)
	if jumping == string(text) {
		return "", errors.New(path + ": time.Now has changed")
	}
	changed, overlay := filepath.Join(dir, "time.go"), filepath.Join(dir, "overlay.json")
	list, err := json.Marshal(map[string]map[string]string{"Replace": {path: changed}})
	if err != nil {
		return "", err
	}
	return overlay, errors.Join(os.WriteFile(changed, []byte(jumping), 0o644), os.WriteFile(overlay, list, 0o644))
}
