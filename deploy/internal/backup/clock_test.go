package backup

import (
	"testing"
	"time"
)

func TestLagIgnoresTheFastClockOfAnEarlierWriter(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.record(4)
		var state writerState
		f.must(getMeta(f.Context(), f.target, writerName, &state))
		state.Head.Time = time.Now().Add(time.Hour)
		f.target.files[writerName] = seal(writerName, state, nil)
		f.source.down = true
		f.start()
		time.Sleep(time.Minute)
		if lag := f.metric("lag_seconds"); lag < 55 || f.writer.Health() == nil {
			f.Fatalf("the lag is %v after a minute without the source", lag)
		}
	})
}

func TestPruningIgnoresTheSlowClockOfALaterChain(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.record(4)
		first := f.wantComplete().Chain
		f.source.cluster++
		s, err := f.writer.download(f.Context())
		f.must(err)
		s.time = s.time.Add(-48 * time.Hour)
		s.chain = newChainName(2, s.time, f.source.cluster)
		f.must(s.pack(Recipients{}, ""))
		f.must(f.writer.uploadBase(f.Context(), s))
		f.config.Retention = time.Hour
		f.record(4)
		f.wantRestore(f.target, Point{Chain: first}, 5)
	})
}
