package keyspace

// tally is a Fenwick tree: numbers in a row whose prefix sums and changes cost
// log₂ n each (Fenwick, A New Data Structure for Cumulative Frequency Tables, 1994).
type tally []int

// reset makes the tally anew of n numbers.
func (t *tally) reset(n int, number func(i int) int) {
	s := *t
	if cap(s) < n {
		s = make(tally, n, n+n/4)
	}
	s = s[:n]
	for i := range s {
		s[i] = number(i)
	}
	for i := range s {
		if parent := i | (i + 1); parent < n {
			s[parent] += s[i]
		}
	}
	*t = s
}

// add changes number i.
func (t tally) add(i, delta int) {
	for ; i < len(t); i |= i + 1 {
		t[i] += delta
	}
}

// push appends a number.
func (t *tally) push(number int) {
	i := len(*t)
	*t = append(*t, 0)
	(*t)[i] = t.before(i) - t.before(i&(i+1)) + number
}

// before is the sum of the numbers before i.
func (t tally) before(i int) int {
	n := 0
	for i--; i >= 0; i = i&(i+1) - 1 {
		n += t[i]
	}
	return n
}
