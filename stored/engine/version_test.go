package engine

import (
	"bytes"
	"cmp"
	"testing"
)

// FuzzVersions: any two versions stand in the order of their keys, newest first, and read
// back as they were.
func FuzzVersions(f *testing.F) {
	f.Add([]byte("a"), uint64(1), []byte("a\x00"), uint64(2))
	f.Add([]byte{0, 0xff}, uint64(1), []byte{0, 1}, uint64(1<<63))
	f.Fuzz(func(t *testing.T, a []byte, s uint64, b []byte, u uint64) {
		x, y := AppendVersion(nil, a, Stamp(s)), AppendVersion(nil, b, Stamp(u))
		want := cmp.Or(bytes.Compare(a, b), cmp.Compare(u, s))
		if got := bytes.Compare(x, y); got != want {
			t.Fatalf("%x@%d and %x@%d compare as %d, want %d", a, s, b, u, got, want)
		}
		key, stamp, err := ParseVersion(x)
		if err != nil || !bytes.Equal(key, a) || stamp != Stamp(s) {
			t.Fatalf("%x@%d reads back as %x@%d, %v", a, s, key, stamp, err)
		}
		_, _, _ = ParseVersion(b) // any bytes, without a panic
	})
}

// Pebble's indexes hold these bytes.
func TestEncodingOfVersionsIsStable(t *testing.T) {
	const want = "a\x00\xffb\x00\x01\xff\xff\xff\xff\xff\xff\xfe\xfd"
	if got := AppendVersion(nil, []byte("a\x00b"), 0x102); string(got) != want {
		t.Errorf("%q, want %q", got, want)
	}
}
