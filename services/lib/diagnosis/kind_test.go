package diagnosis_test

import (
	"testing"

	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

func TestEachFindingLeadsBackToItsKind(t *testing.T) {
	names := map[string]bool{}
	for _, k := range diagnosis.Catalogue() {
		var found diagnosis.List
		found.Add(k, "m1\x1b", "first\nsecond\xff")
		f := found[0]
		if names[k.Name] || !k.Is(f) || diagnosis.Impairs(f) != k.Impairs || k.When == "" || (k.Severity == diagnosis.Page && !k.Impairs) {
			t.Errorf("the row %+v is incomplete, or its name is not unique", k)
		}
		if f.Detail != "first second?" {
			t.Errorf("the detail is %q", f.Detail)
		}
		names[k.Name] = true
	}
}
