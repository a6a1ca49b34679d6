// Package invariant provides assertions that are too expensive for production. They run only with the build
// tag "invariants", which CI sets. Code that can detect a programming error cheaply panics directly and
// does not use this package.
package invariant

import "fmt"

// Check panics with the formatted state when On is set and ok is false. Guard
// costly conditions with "if invariant.On".
func Check(ok bool, format string, args ...any) {
	if On && !ok {
		panic("invariant violated: " + fmt.Sprintf(format, args...))
	}
}
