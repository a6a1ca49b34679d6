package certs

import (
	"encoding/pem"
	"errors"
	"io/fs"
	"os"
	"slices"
)

// DiscardIncomplete removes a generated certificate and its key if a crash left one of the files without a
// complete PEM block. The caller then generates both again.
func DiscardIncomplete(certFile, keyFile string) error {
	var complete, incomplete []string
	for _, path := range []string{keyFile, certFile} {
		content, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		if block, _ := pem.Decode(content); block == nil {
			incomplete = append(incomplete, path)
		} else {
			complete = append(complete, path)
		}
	}
	if len(incomplete) == 0 {
		return nil
	}
	// An incomplete file is removed last, so that the next call finishes an interrupted removal.
	for _, path := range slices.Concat(complete, incomplete) {
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	return nil
}
