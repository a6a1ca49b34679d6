package engine

// Cursor is a forward Iterator that can be paused. An open iterator keeps memtables and files of its
// engine alive, so a reader pauses its Cursor before it waits for a client or a peer.
//
// A paused Cursor does not protect rows from Purge. Its user must prevent a purge above
// IterOptions.At, or check afterwards that none has happened.
type Cursor struct {
	engine Engine
	// parts are the ranges that remain. The first one belongs to it, if that is open.
	parts []IterOptions
	it    Iterator
	opts  IterOptions
	row   Row
	err   error
}

var _ Iterator = (*Cursor)(nil)

// NewCursor returns a paused Cursor before the first row. opts.Reverse must be false.
func NewCursor(e Engine, opts IterOptions) *Cursor {
	return &Cursor{engine: e, opts: opts, parts: []IterOptions{opts}}
}

// Next implements Iterator. It resumes a paused Cursor.
func (c *Cursor) Next() bool {
	for c.err == nil && len(c.parts) > 0 {
		if c.it == nil {
			c.it = c.engine.Iterate(c.parts[0])
		}
		if c.it.Next() {
			c.row = c.it.Row()
			return true
		}
		c.err = c.it.Err()
		c.it.Close()
		c.it, c.parts = nil, c.parts[1:]
	}
	return false
}

// Pause closes the engine's iterator. Row stays valid.
func (c *Cursor) Pause() {
	if c.it == nil {
		return
	}
	c.it.Close()
	c.it, c.parts = nil, nil
	laterKeys := c.opts
	laterKeys.Lower = append(c.row.Key[:len(c.row.Key):len(c.row.Key)], 0)
	if c.opts.AllVersions && c.row.Stamp > 0 {
		olderVersions := c.opts
		olderVersions.Lower, olderVersions.Upper, olderVersions.At = c.row.Key, laterKeys.Lower, c.row.Stamp-1
		c.parts = append(c.parts, olderVersions)
	}
	c.parts = append(c.parts, laterKeys)
}

// Row implements Iterator.
func (c *Cursor) Row() Row { return c.row }

// Err implements Iterator.
func (c *Cursor) Err() error { return c.err }

// Close implements Iterator.
func (c *Cursor) Close() {
	if c.it != nil {
		c.it.Close()
	}
	c.it, c.parts = nil, nil
}
