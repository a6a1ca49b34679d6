package budget

import "testing"

func TestSizesSurviveFormatting(t *testing.T) {
	for text, want := range map[string]int64{
		"0x10": 16, "010": 8, "1_024": 1024, "-1": -1, "-1048576": -mib, "0MiB": 0, "16 MiB": 16 * mib, "9223372036854775807": 1<<63 - 1,
	} {
		for _, spelling := range []string{text, Format(want)} {
			got, err := ParseSize(spelling)
			if err != nil || got != want {
				t.Errorf("%q is %d, %v; want %d", spelling, got, err, want)
			}
		}
	}
	got, err := ParseSize("0.5")
	if err == nil {
		t.Errorf("half a byte is %d", got)
	}
}
