package engine

import (
	"bytes"
	"fmt"
	"iter"
	"runtime/debug"
)

// Protect runs a call of an engine, and turns a panic or a fault on mapped memory into ErrCorrupt. Storage
// libraries react to corrupt files in these ways.
func Protect(call func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the engine has panicked: %v: %w", p, ErrCorrupt)
		}
	}()
	return call()
}

// Reclaim calls the method of a Reclaimer, and does nothing for another engine.
func Reclaim(e Engine) error {
	if r, ok := e.(Reclaimer); ok {
		return r.Reclaim()
	}
	return nil
}

// Get returns a copy of the newest version of key at or below a stamp, or ErrNotFound.
func Get(e Engine, key []byte, at Stamp) (value []byte, stamp Stamp, err error) {
	missing := ErrNotFound
	err = Protect(func() error {
		return e.Scan(key, append(key[:len(key):len(key)], 0), at, func(r Row) bool {
			value, stamp, missing = bytes.Clone(r.Value), r.Stamp, nil
			return false
		})
	})
	if err != nil {
		return nil, 0, err
	}
	return value, stamp, missing
}

// Iterate returns an Iterator that keeps a Scan of e running until it is closed. Only a built-in engine
// allows that.
func Iterate(e Engine, opts IterOptions) Iterator {
	i := &scan{}
	i.next, i.stop = iter.Pull(func(yield func(Row) bool) {
		if opts.Upper != nil && bytes.Compare(opts.Lower, opts.Upper) >= 0 {
			return
		}
		i.err = Protect(func() error {
			return e.Scan(opts.Lower, opts.Upper, opts.At, func(r Row) bool {
				if !opts.AllVersions && i.row.Key != nil && bytes.Equal(r.Key, i.row.Key) {
					return true
				}
				return yield(Row{Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value), Stamp: r.Stamp})
			})
		})
	})
	return i
}

type scan struct {
	next func() (Row, bool)
	stop func()
	row  Row
	err  error
}

func (i *scan) Next() (ok bool) {
	i.row, ok = i.next()
	return ok
}

func (i *scan) Row() Row   { return i.row }
func (i *scan) Err() error { return i.err }
func (i *scan) Close()     { i.stop() }
