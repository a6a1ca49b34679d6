package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestStatusFileAgesWhileTheSourceIsDown(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.config.StatusFile = filepath.Join(f.TempDir(), "status")
		f.must(os.WriteFile(f.config.StatusFile, nil, 0o600))
		runMinute := func(sourceDown bool) string {
			f.source.with(func() { f.source.down = sourceDown })
			stop := f.start()
			time.Sleep(time.Minute)
			f.must(stop())
			text, err := os.ReadFile(f.config.StatusFile)
			f.must(err)
			return string(text)
		}
		f.target.baseDelay = time.Hour
		if runMinute(false) != "" {
			f.Fatal("a backup without a base has recorded a time")
		}
		f.target.baseDelay = 0
		for _, down := range []bool{false, true, false} {
			var complete, secondsMax int64
			_, err := fmt.Sscan(runMinute(down), &complete, &secondsMax)
			f.must(err)
			age := time.Now().Unix() - complete
			if (age > secondsMax) != down {
				f.Fatalf("source down: %v; the age is %d s, and its limit %d s", down, age, secondsMax)
			}
		}
	})
}
