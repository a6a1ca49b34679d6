// Package progress lets a long-running operation report its progress without depending on how the progress
// is displayed.
package progress

// Func hears that a step has done so much of its total, in any unit; a total of 0 is
// not known. It is called often and returns at once.
type Func func(step string, done, total int64)

// Report calls f, unless it is nil.
func (f Func) Report(step string, done, total int64) {
	if f != nil {
		f(step, done, total)
	}
}

// Begin reports the beginning of a step.
func (f Func) Begin(name string, total int64) *Step {
	f.Report(name, 0, total)
	return &Step{to: f, name: name, total: total}
}

// Step counts what one goroutine has done.
type Step struct {
	to          Func
	name        string
	done, total int64
}

// Add reports n more.
func (s *Step) Add(n int) {
	s.done += int64(n)
	s.to.Report(s.name, s.done, s.total)
}

// Write counts bytes.
func (s *Step) Write(b []byte) (int, error) {
	s.Add(len(b))
	return len(b), nil
}
