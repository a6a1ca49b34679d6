package cli

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

const (
	// defaultEndpoint is the address of the cluster if neither a flag nor a variable gives one.
	defaultEndpoint = "127.0.0.1:" + defaultPort
	defaultPort     = "2379"
)

// checkDefaultEndpoint stops a command that would use the default address, while etcdctl in the same shell reaches
// another one. A command that only shows the cluster goes on, and says which address it reads.
func checkDefaultEndpoint(cmd *cobra.Command, args []string) error {
	etcdctl := os.Getenv("ETCDCTL_ENDPOINTS")
	if etcdctl == "" || !usesDefaultEndpoint(cmd, args) || slices.ContainsFunc(strings.Split(etcdctl, ","), isDefaultEndpoint) {
		return nil
	}
	problem := "ETCDCTL_ENDPOINTS names another address than " + defaultEndpoint + ", and only etcdctl reads that variable; " +
		"choose the cluster with --endpoints or QUARTET_ENDPOINTS"
	if onlyShows(cmd) {
		fmt.Fprintf(cmd.ErrOrStderr(), "reading from %s: %s\n", defaultEndpoint, problem)
		return nil
	}
	return errors.New("nothing was done: " + problem)
}

// onlyShows reports whether cmd neither changes the cluster, nor saves a copy of it, nor decides a script's next step.
func onlyShows(cmd *cobra.Command) bool {
	dryRun, _ := cmd.Flags().GetBool("dry-run") // false if the command has no such flag
	views := []string{"quartet status", "quartet top", "quartet usage", "quartet member list"}
	return dryRun || slices.Contains(views, cmd.CommandPath()) && !cmd.Flags().Changed("wait")
}

// usesDefaultEndpoint reports whether cmd has the --endpoints of clientFlags, and nothing gives it a value.
func usesDefaultEndpoint(cmd *cobra.Command, args []string) bool {
	flag := cmd.Flag("endpoints")
	if flag == nil || flag.Annotations[hasDefaultEndpoint] == nil {
		return false
	}
	inArguments := len(args) > 0 && strings.HasSuffix(cmd.Use, endpointsUse)
	return !flag.Changed && !inArguments && os.Getenv(clientVariables["endpoints"]) == ""
}

// isDefaultEndpoint reports whether an address or a URL is a spelling of defaultEndpoint.
func isDefaultEndpoint(endpoint string) bool {
	address := strings.ToLower(strings.Trim(endpoint, " /"))
	address = strings.TrimPrefix(strings.TrimPrefix(address, "http://"), "https://")
	host, port, _ := net.SplitHostPort(address) // an error leaves no port
	return port == defaultPort && slices.Contains([]string{"127.0.0.1", "localhost", "::1", "0.0.0.0", ""}, host)
}
