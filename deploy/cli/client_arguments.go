package cli

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

// endpointsUse is the part of a usage line that stands for the arguments of acceptEndpoints.
const endpointsUse = " [HOST:PORT...]"

// acceptEndpoints lets a command without other arguments take the value of --endpoints as arguments.
func acceptEndpoints(cmd *cobra.Command) *cobra.Command {
	cmd.Use += endpointsUse
	cmd.Args = cobra.ArbitraryArgs
	cmd.PreRunE = setEndpoints
	return cmd
}

// setEndpoints sets --endpoints to the arguments, if there are any. They then override the environment variable.
func setEndpoints(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	for _, arg := range args {
		if !isEndpoints(arg) {
			return fmt.Errorf("%q is not an endpoint: use HOST:PORT or a URL", arg)
		}
	}
	if cmd.Flags().Changed("endpoints") {
		return errors.New("the endpoints are given twice: use either arguments or --endpoints")
	}
	return cmd.Flags().Set("endpoints", strings.Join(args, ","))
}

// isEndpoints reports whether arg is a comma-separated list of URLs and of addresses in the form HOST:PORT.
func isEndpoints(arg string) bool {
	for endpoint := range strings.SplitSeq(arg, ",") {
		scheme, rest, _ := strings.Cut(endpoint, ":")
		isURL := rest != "" && slices.Contains([]string{"http", "https", "unix", "unixs"}, scheme)
		_, port, _ := net.SplitHostPort(endpoint) // an error leaves no port
		if _, err := strconv.ParseUint(port, 10, 16); err != nil && !isURL {
			return false
		}
	}
	return true
}
