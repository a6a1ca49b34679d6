package diagnosis_test

import (
	"testing"

	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

func TestEachFindingLeadsBackToItsKind(t *testing.T) {
	for _, k := range diagnosis.Catalogue() {
		var found diagnosis.List
		found.Add(k, "m1\x1b", "first\nsecond\xff")
		f := found[0]
		if diagnosis.KindOf(f) != k || k.When == "" || (k.Severity == diagnosis.Page && !k.Impairs) {
			t.Errorf("the row %+v is incomplete, or its name is not unique", k)
		}
		if f.Detail != "first second?" {
			t.Errorf("the detail is %q", f.Detail)
		}
		f.Name = "" // as in releases up to 0.8.0
		if old := diagnosis.KindOf(f); old.Impairs != k.Impairs && k != diagnosis.GatewayGone {
			t.Errorf("without its name, %s is taken for %s", k.Name, old.Name)
		}
	}
}
