package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
	"github.com/quartet-kv/quartet/deploy/internal/objects/objectstest"
)

func TestRestoreAtEveryRevisionAndTime(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.config.BaseInterval = 2 * time.Second
		start := time.Now()
		stop := f.start()
		times := map[int64]time.Time{}
		for range 25 {
			times[f.source.revision()] = time.Now().Add(-1)
			f.load(1)
		}
		time.Sleep(time.Second)
		times[f.source.revision()] = time.Now()
		time.Sleep(time.Second)
		f.must(stop())
		for revision, at := range times {
			f.wantRestore(f.target, Point{Revision: revision}, revision)
			_, result := f.wantRestore(f.target, Point{Time: at}, revision)
			f.wantRestore(f.target, Point{Time: result.Time}, revision)
		}
		for _, point := range []Point{{Revision: 27}, {Time: start}, {Time: start, AcceptEarlier: true}, {Time: time.Now().Add(1)}} {
			_, _, err := f.restore(f.target, point)
			f.wantError(err, "outside the backup", "revisions 1 to 26")
		}
		if _, result := f.wantRestore(f.target, Point{Revision: 27, AcceptEarlier: true}, 26); result.Earlier == nil {
			f.Fatal("the earlier revision is not reported")
		}
		_, _, err := f.restore(f.target, Point{Chain: "2"})
		f.wantError(err, "no such chain")
	})
}

var corruptions = map[string]func(files map[string][]byte, name string){
	"missing":   func(files map[string][]byte, name string) { delete(files, name) },
	"empty":     func(files map[string][]byte, name string) { files[name] = nil },
	"truncated": func(files map[string][]byte, name string) { files[name] = files[name][:len(files[name])-1] },
	"extended":  func(files map[string][]byte, name string) { files[name] = append(slices.Clone(files[name]), 0) },
	"replaced":  func(files map[string][]byte, name string) { files[name] = seal("other", nil, []byte("other")) },
	"flipped": func(files map[string][]byte, name string) {
		files[name] = slices.Clone(files[name])
		files[name][len(files[name])-40] ^= 1
	},
}

func TestVerifyNamesEveryCorruptFile(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.config.BaseInterval = 2 * time.Second
		f.record(14)
		for kind, corrupt := range corruptions {
			for _, name := range f.target.names("") {
				target := f.target.clone()
				corrupt(target.files, name)
				v, err := Verify(f.Context(), target, nil, nil)
				f.must(err)
				want := name
				if file, ok := parseChanges(strings.Split(name, "/")[0], name, 0); ok && kind == "missing" {
					want = changesFrom(file.chain, file.last)
				}
				if len(v.Problems) != 1 || !strings.HasPrefix(v.Problems[0].Error(), want) {
					f.Errorf("%s is %s: verify found %v", name, kind, v.Problems)
				}
			}
		}
	})
}

func TestRestoreStopsBeforeACorruptFile(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.record(12)
		chain := f.wantComplete().Chain
		for _, corrupt := range corruptions {
			for _, name := range f.target.names(".changes") {
				target := f.target.clone()
				corrupt(target.files, name)
				file, _ := parseChanges(chain, name, 0)
				for _, point := range []Point{{}, {Revision: file.first}, {Time: file.lastTime}} {
					_, _, err := f.restore(target, point)
					f.wantError(err, changesFrom(chain, file.last), "--accept-earlier")
					point.AcceptEarlier = true
					_, result := f.wantRestore(target, point, file.first-1)
					f.wantError(result.Earlier, changesFrom(chain, file.last))
				}
				f.wantRestore(target, Point{Revision: file.first - 1}, file.first-1)
			}
		}
	})
}

func TestRestoreFallsBackToAnOlderBase(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.record(4)
		f.source.auth, f.config.BaseInterval = "changed", 4*time.Second
		stop := f.start()
		f.load(4)
		time.Sleep(2 * time.Second)
		f.must(stop())
		bases := f.target.names(".base")
		for _, corrupt := range corruptions {
			target := f.target.clone()
			corrupt(target.files, bases[1])
			_, result := f.wantRestore(target, Point{}, 9)
			f.wantError(errors.Join(result.Warnings...), bases[1])
			f.wantAuth(target, Point{}, "changed")
			corrupt(target.files, bases[0])
			_, _, err := f.restore(target, Point{AcceptEarlier: true})
			f.wantError(err, bases...)
		}
	})
}

// A writer replaces a corrupt last file with overlapping files, and bypasses an earlier gap with a base.
func TestRestartRepairsTheEndOfTheChain(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.record(12)
		intact, names := f.target, f.target.names(".changes")
		for _, corrupt := range corruptions {
			f.target = intact.clone()
			corrupt(f.target.files, names[len(names)-1])
			f.record(2)
			f.wantRestore(f.target, Point{}, f.source.revision())
		}
		f.target = intact.clone()
		delete(f.target.files, names[1])
		f.record(6)
		f.wantRestore(f.target, Point{}, f.source.revision())
		if ranges, problems, _ := List(f.Context(), f.target); len(ranges) != 2 || len(problems) != 1 {
			f.Fatalf("got %+v and %v, want two ranges and one gap", ranges, problems)
		}
	})
}

func TestOverlappingFilesReplaceEachOther(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.record(0)
		paused := f.target.clone()
		f.record(12)
		f.target, paused = paused, f.target
		f.record(0) // one file with all revisions
		for _, name := range paused.names(".changes")[1:] {
			f.target.files[name] = paused.files[name]
		}
		f.wantComplete()
		for revision := range f.source.revision() {
			f.wantRestore(f.target, Point{Revision: revision + 1}, revision+1)
		}
	})
}

// brokenTransfers ends every download of the files with a suffix early.
type brokenTransfers struct {
	objects.Store
	suffix string
}

func (b brokenTransfers) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	r, err := b.Store.Get(ctx, name)
	if err != nil || !strings.HasSuffix(name, b.suffix) {
		return r, err
	}
	return io.NopCloser(io.MultiReader(io.LimitReader(r, 50), iotest.ErrReader(errDown))), nil
}

func TestFailedTransferIsNotCorruption(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.record(4)
		for _, suffix := range []string{".base", ".changes"} {
			target := brokenTransfers{f.target, suffix}
			_, _, restoreErr := f.restore(target, Point{AcceptEarlier: true})
			v, verifyErr := Verify(f.Context(), target, nil, nil)
			if !errors.Is(restoreErr, errDown) || !errors.Is(verifyErr, errDown) || len(v.Problems) > 0 {
				f.Errorf("%s: restore returned %v, and verify returned %v and %v", suffix, restoreErr, v.Problems, verifyErr)
			}
		}
	})
}

func TestNewerFormatIsRefused(t *testing.T) {
	data := bytes.Replace(encodeHeader("name", nil), []byte(`"Version":1`), []byte(`"Version":3`), 1)
	if err := decodeHeader("name", bytes.NewReader(data), nil); err == nil || isFileError(err) || !strings.Contains(err.Error(), "newer release") {
		t.Fatalf("got %v", err)
	}
}

func TestBucketWithSmallPages(t *testing.T) {
	var recorded *fixture
	var want []Range
	simulate(t, func(f *fixture) {
		f.record(8)
		f.source.cluster++
		f.record(20)
		recorded, want = f, f.wantIntact(f.target)
	})
	f := &fixture{T: t, source: recorded.source, config: Config{TempDir: t.TempDir()}}
	server := objectstest.S3(t)
	server.SetPageSize(2)
	bucket, err := objects.Open(server.URL)
	f.must(err)
	for name, data := range recorded.target.files {
		f.must(putBytes(t.Context(), bucket, name, data))
	}
	if got := f.wantIntact(bucket); !slices.Equal(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
	f.wantRestore(bucket, Point{Revision: 7}, 7)
	f.wantRestore(bucket, Point{}, 29)
}

func TestRestoreWarnsOfATimeInAnOutage(t *testing.T) {
	simulate(t, func(f *fixture) {
		stop := f.start()
		f.load(2)
		time.Sleep(time.Minute)
		idle := time.Now()
		time.Sleep(time.Minute)
		f.load(2)
		f.must(stop())
		f.load(2)
		time.Sleep(time.Minute)
		outage := time.Now()
		f.record(2)
		if _, result := f.wantRestore(f.target, Point{Time: idle}, 3); len(result.Warnings) > 0 {
			f.Fatalf("got the warnings %v for a time without writes", result.Warnings)
		}
		_, result := f.wantRestore(f.target, Point{Time: outage}, 5)
		f.wantError(errors.Join(result.Warnings...), "revision 6", "--to-revision")
	})
}

// After the loss of a cluster, the writer backs up the empty cluster that replaces it.
func TestLatestStateOfAReplacedSourceHasSeveralCandidates(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.record(8)
		first := f.wantComplete().Chain
		want := func(point Point, ends ...int64) {
			f.Helper()
			plan, err := NewPlan(f.Context(), f.target, point)
			f.must(err)
			var got []int64
			for _, c := range plan.Candidates {
				got = append(got, c.end)
			}
			if !slices.Equal(got, ends) {
				f.Fatalf("%+v: the candidates end at the revisions %v, want %v", point, got, ends)
			}
		}
		f.load(2)
		f.source.compacted = 11
		f.record(0)
		want(Point{})
		f.source.restoreTo(1)
		f.source.compacted = 0
		f.record(1)
		want(Point{}, 9, 11, 2)
		f.record(20)
		want(Point{}, 9, 11, 22)
		want(Point{Time: time.Now().Add(time.Hour), AcceptEarlier: true}, 9, 11, 22)
		want(Point{Revision: 22})
		want(Point{Chain: "3"})
		want(Point{Chain: first})
	})
}
