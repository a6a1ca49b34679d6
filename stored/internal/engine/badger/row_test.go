package badger

import (
	"hash/crc32"
	"testing"
)

// TestChecksumIsWhatDisksHold: another sum would make every row that was written corrupt.
func TestChecksumIsWhatDisksHold(t *testing.T) {
	want := crc32.Checksum([]byte("\xf1\x02\x03\x04\x05\x06\x07\x88keyvalue"), castagnoli())
	if got := Checksum([]byte("key"), 0xf102030405060788, []byte("value")); got != want {
		t.Errorf("%x, want %x", got, want)
	}
}
