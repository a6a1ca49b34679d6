// Package healing tests self-healing on real processes, when old data returns or two faults coincide.
// Each test follows one sequence of faults. The robustness tests cover single faults under load.
package healing
