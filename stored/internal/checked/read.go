package checked

import (
	"errors"
	"fmt"
	"syscall"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// readAttempts is how often a read must fail with EIO before its data counts as lost. The kernel has
// already retried each attempt, so there is no pause between them.
const readAttempts = 3

// RetryRead calls read again if it fails with EIO. It reports a lasting EIO as engine.ErrCorrupt. That
// error does not wrap EIO, which callers take for a failed write.
func RetryRead(read func() error) (err error) {
	for range readAttempts {
		if err = read(); !errors.Is(err, syscall.EIO) {
			return err
		}
	}
	return fmt.Errorf("%w: %s", engine.ErrCorrupt, err.Error())
}
