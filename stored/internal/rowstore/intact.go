package rowstore

// Intact reports whether all blocks of all segments were readable.
func (r *Repair) Intact() bool {
	_, corrupt := r.log.Damage()
	return len(corrupt) == 0
}
