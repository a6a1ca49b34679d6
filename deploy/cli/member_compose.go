package cli

import (
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/services/lib/settings"
)

// composeMemberCommand is the entrypoint of the members in docker-compose.yml, so it also applies to an overridden command.
func composeMemberCommand() *cobra.Command {
	return &cobra.Command{
		Use: "compose-member", Short: "Run a command with the settings that docker-compose.yml cannot compute", Hidden: true, DisableFlagParsing: true,
		RunE: func(_ *cobra.Command, args []string) error {
			err := adaptComposeMember(args)
			if err != nil {
				return err
			}
			return become(append([]string{os.Args[0]}, args...))
		},
	}
}

// adaptComposeMember renames the gateways' TLS variables to etcd's, and rewrites args. With a certificate, the client URLs
// use https. The alias of the peer listener becomes its IP address, so the port is open on only that network.
func adaptComposeMember(args []string) error {
	const metricsVariable = "ETCD_LISTEN_METRICS_URLS"
	secure := os.Getenv("QUARTET_GATEWAYD_CERT_FILE") != ""
	for name, value := range settings.Variables(os.Environ(), "QUARTET_GATEWAYD_") {
		// These calls fail only for names and values that no environment can hold.
		_ = os.Setenv(strings.Replace(name, "QUARTET_GATEWAYD_", "ETCD_", 1), value)
		_ = os.Setenv(name, "") // the member then names this variable in its advice
	}
	_ = os.Setenv(metricsVariable, withHealthURL(os.Getenv(metricsVariable)))
	var flag string // to which the argument belongs
	for i, arg := range args {
		if strings.HasPrefix(arg, "-") {
			flag, _, _ = strings.Cut(arg, "=")
		}
		switch before, host, _ := strings.Cut(arg, "http://"); {
		case arg == flag:
		case strings.HasSuffix(flag, "-client-urls") && secure:
			args[i] = strings.ReplaceAll(arg, "http://", "https://")
		case strings.HasSuffix(flag, "-listen-metrics-urls"):
			args[i] = withHealthURL(arg)
			_ = os.Unsetenv(metricsVariable)
		case strings.HasSuffix(flag, "-listen-peer-urls") && strings.Contains(host, ".peers."):
			addr, err := net.ResolveTCPAddr("tcp", host)
			if err != nil {
				return fmt.Errorf("%s: %w", arg, err)
			}
			args[i] = before + "http://" + addr.String()
		}
	}
	return nil
}

// withHealthURL adds the port of the container's health check, which needs no certificate, to a list of URLs.
func withHealthURL(urls string) string {
	if strings.Contains(urls+",", ":2381,") {
		return urls
	}
	return strings.TrimPrefix(urls+",http://127.0.0.1:2381", ",")
}
