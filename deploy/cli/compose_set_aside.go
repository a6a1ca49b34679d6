package cli

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/services/lib/datadir"
)

// composeSetAsideCommand serves deploy/docker/resize.sh, because the image has no shell.
func composeSetAsideCommand() *cobra.Command {
	return &cobra.Command{
		Use: "compose-set-aside DIRECTORY", Short: "Move the data of a removed member to a subdirectory", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error { return setAsideData(args[0], time.Now()) },
	}
}

// setAsideData moves the entries of dir, except those that were set aside earlier, to a new subdirectory. It is named as
// after a restore, because the daemons refuse to start beside other directories. After an interruption, a second call moves the rest.
func setAsideData(dir string, now time.Time) error {
	names, err := datadir.Entries(dir)
	if err != nil {
		return err
	}
	aside := filepath.Join(dir, datadir.ReplacedPrefix+now.UTC().Format("20060102T150405.000Z"))
	for _, name := range names {
		if strings.HasPrefix(name, datadir.ReplacedPrefix) {
			continue
		}
		if err := os.MkdirAll(aside, 0o700); err != nil {
			return err
		}
		if err := os.Rename(filepath.Join(dir, name), filepath.Join(aside, name)); err != nil {
			return err
		}
	}
	return nil
}
