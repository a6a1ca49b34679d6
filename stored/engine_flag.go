package stored

// engineFlag is the value of --engine. An empty value does not replace an earlier one, so a template can pass a general
// choice and then a member's own, either of which may be empty. Compose 1.29 has no other way to nest defaults.
type engineFlag struct {
	name  *string
	given bool
}

func (f *engineFlag) Set(name string) error {
	if name != "" || !f.given {
		*f.name = name
	}
	f.given = true
	return nil
}

func (f *engineFlag) String() string { return *f.name }

func (*engineFlag) Type() string { return "string" }
