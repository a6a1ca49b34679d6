package keyspace

import "runtime"

// Prefetch has the processor fetch what reading and deleting these keys is about to look at. It
// changes no answer.
//
// A look-up misses the cache four times, each miss waiting for the one before. Here each step is
// taken for all keys before the next, so that their misses overlap (Chen, Ailamaki, Gibbons and
// Mowry, Improving Hash Join Performance through Prefetching, 2004). Go has no instruction for
// it: bytes are read and summed up.
func (k *Keyspace) Prefetch(keys [][]byte) {
	for len(keys) > 0 {
		n := min(len(keys), ChunkMax)
		k.prefetch(keys[:n])
		keys = keys[n:]
	}
}

func (k *Keyspace) prefetch(keys [][]byte) {
	var sum byte
	for _, key := range keys {
		sum += first(text(key))
	}
	k.mu.RLock()
	defer k.mu.RUnlock()
	t := k.mu.items
	var hashes [ChunkMax]uint32
	for i, key := range keys {
		hashes[i] = t.hash(text(key))
	}
	ids := make([]id, 0, ChunkMax)
	for _, hash := range hashes[:len(keys)] {
		if i := t.heads[hash]; i != 0 {
			ids = append(ids, i)
		}
	}
	for _, i := range ids {
		e := t.at(i)
		sum += first(e.key) + first(e.value) + byte(e.next)
	}
	runtime.KeepAlive(sum)
}

func first(s string) byte {
	if s == "" {
		return 0
	}
	return s[0]
}
