package cli

import (
	"errors"
	"fmt"
	"net"
	"os"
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

// splitUsageArguments returns the endpoints and the prefix among the arguments of "quartet usage". A prefix such as
// user:1000 has the form HOST:PORT, so a single argument is an endpoint only if nothing else names the cluster, and
// if it has an IP address, localhost or the default port.
func splitUsageArguments(cmd *cobra.Command, args []string) (endpoints []string, prefix string) {
	switch len(args) {
	case 0:
		return nil, ""
	case 2:
		return args[:1], args[1]
	}
	named := cmd.Flags().Changed("endpoints") || os.Getenv(clientVariables["endpoints"]) != ""
	first, _, _ := strings.Cut(args[0], ",")
	address := strings.TrimPrefix(strings.TrimPrefix(first, "http://"), "https://")
	host, port, _ := net.SplitHostPort(address) // an error leaves both empty
	if !named && isEndpoints(address) && (net.ParseIP(host) != nil || host == "localhost" || port == "2379") {
		return args, ""
	}
	return nil, args[0]
}
