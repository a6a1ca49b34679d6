package probe

import (
	"os"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
)

func TestProbe(*testing.T) {
	if os.Getenv("DISABLE") == "true" {
		testcache.Disable()
	}
}
