package budget

import (
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/pflag"
)

var errNotASize = errors.New("not a size; use a number of bytes, or a unit as in 512MiB or 1.5G")

// SizeVar adds a flag that takes a number of bytes, or a size with a unit such as 512MiB or 1.5G.
// The default is the present value of bytes.
func SizeVar[T int | int64](fs *pflag.FlagSet, bytes *T, name, usage string) {
	fs.Var(size[T]{bytes: bytes}, name, usage)
}

// Format returns bytes in the largest binary unit that represents the number exactly. A negative number gets no unit.
func Format(bytes int64) string {
	unit := ""
	for _, next := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if bytes <= 0 || bytes%1024 != 0 {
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
	bytes, err := ParseSize(text)
	if err != nil || int64(T(bytes)) != bytes {
		return errNotASize
	}
	if s.check != nil {
		if err := s.check(bytes); err != nil {
			return err
		}
	}
	*s.bytes = T(bytes)
	return nil
}

// ParseSize reads an integer in Go's syntax, or a size with a unit such as 512MiB or 1.5G. Only an integer can be negative.
func ParseSize(text string) (bytes int64, err error) {
	bytes, err = strconv.ParseInt(text, 0, 64)
	if err == nil {
		return bytes, nil
	}
	n, err := humanize.ParseBytes(text)
	// ParseBytes drops commas, and would read 1,5G as 15G.
	if err != nil || n > math.MaxInt64 || strings.Contains(text, ",") {
		return 0, errNotASize
	}
	// A fraction of a byte must not become 0, which disables many limits. A plain fraction lacks its unit.
	plain, err := strconv.ParseFloat(text, 64)
	if (n == 0 && strings.ContainsAny(text, "123456789")) || (err == nil && plain != math.Trunc(plain)) {
		return 0, errNotASize
	}
	return int64(n), nil
}
