package cli

import (
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/services/settings"
)

// composeMemberCommand starts "quartet member" with the settings that docker-compose.yml cannot compute.
func composeMemberCommand() *cobra.Command {
	return &cobra.Command{
		Use:                "compose-member",
		Short:              "Run a member of docker-compose.yml",
		Hidden:             true,
		DisableFlagParsing: true,
		RunE: func(_ *cobra.Command, args []string) error {
			err := adaptComposeMember(args)
			if err != nil {
				return err
			}
			return become(append([]string{os.Args[0], "member"}, args...))
		},
	}
}

// adaptComposeMember gives the gateways' TLS variables etcd's names, and rewrites args. With a certificate, the client URLs
// use https. The host name of the peer listener becomes its IP address, so the port is open on only that network.
func adaptComposeMember(args []string) error {
	for name, value := range settings.Variables(os.Environ(), "QUARTET_GATEWAYD_") {
		_ = os.Setenv(strings.Replace(name, "QUARTET_GATEWAYD_", "ETCD_", 1), value) // it fails only for what no environment holds
	}
	for i, arg := range args {
		if strings.Contains(arg, "-client-urls=") && os.Getenv("ETCD_CERT_FILE") != "" {
			args[i] = strings.ReplaceAll(arg, "http://", "https://")
		}
		host, isPeer := strings.CutPrefix(arg, "--listen-peer-urls=http://")
		if isPeer {
			addr, err := net.ResolveTCPAddr("tcp", host)
			if err != nil {
				return fmt.Errorf("%s: %w", arg, err)
			}
			args[i] = "--listen-peer-urls=http://" + addr.String()
		}
	}
	return nil
}
