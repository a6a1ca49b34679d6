package listener

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"golang.org/x/net/http2"
)

func TestFramesAreFollowedInPiecesOfAnySize(t *testing.T) {
	wire := bytes.NewBufferString(http2.ClientPreface)
	w := http2.NewFramer(wire, nil)
	err := errors.Join(
		w.WriteData(1, false, []byte("plain")), w.WriteDataPadded(3, false, []byte("padded"), make([]byte, 7)),
		w.WriteDataPadded(5, false, nil, []byte{}), w.WritePing(false, [8]byte{}), w.WriteData(7, true, nil),
	)
	if err != nil {
		t.Fatal(err)
	}
	for size := 1; size <= wire.Len(); size++ {
		f := ClientFrames()
		got := ""
		for b := range slices.Chunk(wire.Bytes(), size) {
			f.Follow(b, func(piece []byte, last bool) {
				if f.Header.Type != http2.FrameData {
					return
				}
				got += string(piece)
				if last {
					got += fmt.Sprintf(":%d ", f.Header.StreamID)
				}
			})
		}
		if got != "plain:1 padded:3 :5 :7 " || !f.Between() {
			t.Errorf("in pieces of %d bytes: %q", size, got)
		}
	}
}
