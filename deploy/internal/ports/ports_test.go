package ports

import "testing"

func TestReleasedBlockIsNotAlwaysTakenNext(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	blocks := map[int]bool{}
	for range 20 {
		err := takeShare()
		if err != nil {
			t.Fatal(err)
		}
		blocks[own.first] = true
		_ = own.share.Close() // as the exit of a process does
	}
	if len(blocks) == 1 {
		t.Errorf("every process takes the block at %d", own.first)
	}
}
