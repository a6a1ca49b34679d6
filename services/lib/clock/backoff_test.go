package clock

import (
	"slices"
	"testing"
	"time"
)

func TestBackoff(t *testing.T) {
	b := NewBackoff(10, 50)
	got := []time.Duration{b.Next(), b.Next(), b.Next(), b.Next(), b.Next()}
	b.Reset()
	got = append(got, b.Next())
	b.Saturate()
	got = append(got, b.Next(), b.Next())
	b.Reset()
	got = append(got, b.Next())
	if want := []time.Duration{10, 20, 40, 50, 50, 10, 50, 50, 10}; !slices.Equal(got, want) {
		t.Errorf("pauses %v, want %v", got, want)
	}
}
