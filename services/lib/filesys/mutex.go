package filesys

import "sync"

// Mutex is a lock that may be held during a sync. A goroutine that waits for it counts as durably blocked in
// testing/synctest, unlike one that waits for a sync.Mutex, so simulated time passes on a slow disk. The zero value is unlocked.
type Mutex struct {
	once  sync.Once
	token chan struct{}
}

// Lock waits until the mutex is free, and takes it.
func (m *Mutex) Lock() {
	m.once.Do(func() { m.token = make(chan struct{}, 1) })
	m.token <- struct{}{}
}

// Unlock frees the mutex, which must be locked.
func (m *Mutex) Unlock() { <-m.token }
