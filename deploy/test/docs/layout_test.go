package docs

import (
	"path/filepath"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
	"github.com/quartet-kv/quartet/deploy/test/lint"
)

func TestHouseRules(t *testing.T) {
	testcache.Disable()
	root, err := filepath.Abs(repository)
	if err != nil {
		t.Fatal(err)
	}
	violations, err := lint.Check(root)
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range violations {
		t.Error(v)
	}
}
