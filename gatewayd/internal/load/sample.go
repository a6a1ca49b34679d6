package load

import (
	"slices"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

const (
	// samplesMax limits the samples of one period. Below it, every figure is exact.
	samplesMax = 1024
	// samplesKept is the number of samples that thinning keeps for each measure.
	samplesKept = samplesMax / (measures + 1)
)

// measure is a unit of load.
type measure = gatewaypb.LoadRequest_Order

const (
	byRequests = gatewaypb.LoadRequest_REQUESTS
	byBytes    = gatewaypb.LoadRequest_BYTES
	byEvents   = gatewaypb.LoadRequest_EVENTS
	measures   = 3
)

// amount is a load in each measure.
type amount [measures]float64

func (a *amount) add(b *amount) {
	for m := range a {
		a[m] += b[m]
	}
}

// sample is a request or a watch response.
type sample struct {
	client, user, key string
	scope             gatewaypb.LoadSample_Scope
	amount            amount
	// draw is a random number in (0, 1]. The sample's priority in a measure is its amount divided by draw.
	draw float64
	// probability is the chance that the sample had of being kept. It is known at the end of the period.
	probability float64
}

// reservoir implements priority sampling for several measures at once. It keeps a sample whose priority exceeds
// the threshold of any measure, so many small requests cannot displace a large one.
type reservoir struct {
	samples   []sample
	threshold amount
	total     amount // includes the load that was not sampled
}

func (r *reservoir) admits(a *amount, draw float64) bool {
	for m := range a {
		if a[m] > draw*r.threshold[m] {
			return true
		}
	}
	return false
}

func (r *reservoir) insert(s sample) {
	if r.samples = append(r.samples, s); len(r.samples) >= samplesMax {
		r.thin()
	}
}

// thin raises the thresholds, and drops the samples below them.
func (r *reservoir) thin() {
	priorities := make([]float64, len(r.samples))
	for m := range r.threshold {
		for i := range r.samples {
			priorities[i] = r.samples[i].amount[m] / r.samples[i].draw
		}
		slices.Sort(priorities)
		r.threshold[m] = max(r.threshold[m], priorities[len(priorities)-1-samplesKept])
	}
	r.samples = slices.DeleteFunc(r.samples, func(s sample) bool { return !r.admits(&s.amount, s.draw) })
}

func (r *reservoir) probability(a amount) (p float64) {
	for m := range a {
		if a[m] > 0 {
			p = max(p, a[m]/max(a[m], r.threshold[m]))
		}
	}
	return p
}

// finish scales the samples so that they add up to the total. A sample that was certain to be kept stays exact.
func (r *reservoir) finish() []sample {
	var kept, dropped amount // dropped is an estimate
	for i := range r.samples {
		s := &r.samples[i]
		s.probability = r.probability(s.amount)
		kept.add(&s.amount)
		for m, n := range s.amount {
			dropped[m] += n/s.probability - n
		}
	}
	for i := range r.samples {
		s := &r.samples[i]
		for m, n := range s.amount {
			if dropped[m] > 0 {
				s.amount[m] += (n/s.probability - n) / dropped[m] * (r.total[m] - kept[m])
			}
		}
	}
	return r.samples
}
