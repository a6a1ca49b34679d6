package cli

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"
)

// promptForPassword completes a --user that has only a name, if standard input and standard error are terminals.
// It runs before the command, which may draw a progress bar.
func promptForPassword(cmd *cobra.Command, _ []string) error {
	user := cmd.Flag("user")
	if user == nil || user.Value.String() == "" || strings.Contains(user.Value.String(), ":") || cmd.Flags().Changed("password") {
		return nil
	}
	keyboard, ok := cmd.InOrStdin().(*os.File)
	if !ok || terminalWidth(keyboard) == 0 || terminalWidth(cmd.ErrOrStderr()) == 0 {
		return nil
	}
	// In raw mode, Ctrl-C ends the input instead of the process, so the echo is always restored.
	mode, err := term.MakeRaw(int(keyboard.Fd()))
	if err != nil {
		return err
	}
	defer func() { _ = term.Restore(int(keyboard.Fd()), mode) }() // it fails only if the terminal is gone
	password, err := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{keyboard, cmd.ErrOrStderr()}, "").ReadPassword("Password: ")
	if err != nil {
		fmt.Fprint(cmd.ErrOrStderr(), "\r\n") // only Enter ends the line of the prompt
		return fmt.Errorf("no password was entered for --user=%s", user.Value)
	}
	return user.Value.Set(user.Value.String() + ":" + password)
}
