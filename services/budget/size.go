package budget

import (
	"errors"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/pflag"
)

// SizeVar adds a flag that takes a number of bytes, or a size with a unit such as 512MiB or 1.5G.
// The default is the present value of bytes.
func SizeVar[T int | int64](fs *pflag.FlagSet, bytes *T, name, usage string) {
	fs.Var(size[T]{bytes: bytes}, name, usage)
}

// Format returns bytes in the largest binary unit that represents the number exactly.
func Format(bytes int64) string {
	unit := ""
	for _, next := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if bytes == 0 || bytes%1024 != 0 {
			break
		}
		bytes, unit = bytes/1024, next
	}
	return strconv.FormatInt(bytes, 10) + unit
}

// size implements pflag.Value.
type size[T int | int64] struct {
	bytes *T
	check func(int64) error // optional
}

func (s size[T]) Type() string   { return "size" }
func (s size[T]) String() string { return Format(int64(*s.bytes)) }

func (s size[T]) Set(text string) error {
	bytes, ok := parse(text)
	if !ok || int64(T(bytes)) != bytes {
		return errors.New("not a size; use a number of bytes, or a unit as in 512MiB or 1.5G")
	}
	if s.check != nil {
		if err := s.check(bytes); err != nil {
			return err
		}
	}
	*s.bytes = T(bytes)
	return nil
}

func parse(text string) (bytes int64, ok bool) {
	// The size flags of release 0.1.0 were integers in Go's syntax.
	if n, err := strconv.ParseInt(text, 0, 64); err == nil {
		return n, true
	}
	// ParseBytes drops commas, and would read 1,5G as 15G.
	n, err := humanize.ParseBytes(text)
	return int64(n), err == nil && int64(n) > 0 && !strings.Contains(text, ",")
}
