package filesys

import (
	"errors"
	"io/fs"
	"syscall"
)

// Refused reports whether an error means that the mount or a sandbox does not offer a system call. It returns false for
// the errors of a failing or full disk.
func Refused(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrPermission) ||
		errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.ENODEV)
}
