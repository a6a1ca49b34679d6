package buffers

import (
	"bytes"
	"sync"
	"testing"
)

func TestEachClassHasOneCapacityThatFits(t *testing.T) {
	capacities := map[*sync.Pool]int{}
	for length := BytesMin + 1; length <= bytesMax; length += 1 + length/4096 {
		class, capacity := classOf(length)
		again, same := classOf(capacity)
		if class == nil || capacity < length || capacity > length+length/4 || again != class || same != capacity {
			t.Fatalf("a length of %d has the capacity %d, which has %d", length, capacity, same)
		}
		if capacities[class] != 0 && capacities[class] != capacity {
			t.Fatalf("one class has the capacities %d and %d", capacities[class], capacity)
		}
		capacities[class] = capacity
	}
}

func TestPoolLeavesOtherMemoryAlone(t *testing.T) {
	for _, length := range []int{0, 1, BytesMin, BytesMin + 1, 5000, 5 << 10, bytesMax, bytesMax + 1} {
		shared := make([]byte, length)
		Pool{}.Put(new(shared))
		for _, wanted := range []int{max(0, length-len(mark)), length, length + 1} {
			b := *Pool{}.Get(wanted)
			overwrite(b)
			if len(b) != wanted || bytes.Count(shared, []byte{0}) != length {
				t.Errorf("Get(%d) has the length %d, or the memory of a foreign buffer", wanted, len(b))
			}
		}
	}
}

func TestReleasedBufferIsPoisoned(t *testing.T) {
	for _, length := range []int{5000, 5 << 10} { // the second is the capacity of a class
		b := *Pool{}.Get(length)
		clear(b)
		Pool{}.Put(new(b[:10]))
		if bytes.Count(b, []byte{poison}) != len(b) {
			t.Errorf("%d of %d bytes are poisoned", bytes.Count(b, []byte{poison}), len(b))
		}
	}
}

func TestBufferThatIsReleasedTwiceGetsOneOwner(t *testing.T) {
	b := *Pool{}.Get(7000)
	Pool{}.Put(new(b))
	Pool{}.Put(new(b))
	first := *Pool{}.Get(7000)
	second := *Pool{}.Get(7000)
	if &first[0] == &second[0] {
		t.Error("two buffers share their memory")
	}
}
