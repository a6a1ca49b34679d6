package pods

import (
	"bytes"
	"compress/gzip"
	"errors"
	"testing"
)

func TestPodsAreDistinctRepeatableAndBounded(t *testing.T) {
	keys := make(map[string]bool)
	total := 0
	for n := range 5000 {
		value := Encode(n, 0)
		if len(value) < BytesMin || len(value) > BytesMax {
			t.Fatalf("pod %d has %d bytes", n, len(value))
		}
		if bytes.Equal(value, Encode(n, 1)) || !bytes.Equal(value, Encode(n, 0)) {
			t.Fatalf("the version of pod %d does not determine its bytes", n)
		}
		if keys[Key(n)] {
			t.Fatalf("the key %s occurs twice", Key(n))
		}
		keys[Key(n)] = true
		total += len(value)
	}
	if mean := total / len(keys); mean < BytesMean*98/100 || mean > BytesMean*102/100 {
		t.Errorf("the mean size is %d bytes, want about %d", mean, BytesMean)
	}
}

func TestPodsDoNotFlatterCompression(t *testing.T) {
	var compressed bytes.Buffer
	w, plain := gzip.NewWriter(nil), 0
	for n := range 200 {
		w.Reset(&compressed)
		written, err := w.Write(Encode(n, 0))
		if err := errors.Join(err, w.Close()); err != nil {
			t.Fatal(err)
		}
		plain += written
	}
	if ratio := float64(plain) / float64(compressed.Len()); ratio < 2.5 || ratio > 4 {
		t.Errorf("a pod compresses %.1f times, want 2.5 to 4", ratio)
	}
}

func BenchmarkEncode(b *testing.B) {
	workloads()
	for n := 0; b.Loop(); n++ {
		Encode(n, 0)
	}
}
