package cli

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// certsCommand returns the command that creates or renews the certificates of a cluster.
func certsCommand() *cobra.Command {
	dir, hosts, users := "./quartet-certs", []string{"127.0.0.1", "::1", "localhost"}, []string{"root"}
	cmd := &cobra.Command{
		Use:   "certs",
		Short: "Create a development CA and all certificates for a cluster",
		Long: `Creates a CA in --dir, or uses the CA that is already there, and issues these certificates:

  server      for a gateway's client port (--cert-file, --key-file)
  peer        for connections between members (--peer-cert-file, --peer-key-file)
  consensusd, stored, leased, gatewayd, nats
              for separate daemons; each certificate names its role (--tls-cert, --tls-key)
  user-NAME   for clients; the common name is the user name; the peer port refuses these certificates

The certificates expire with the CA, and a new CA lasts 100 years.
Without --hosts, they keep the names of an existing server certificate.
The CA's private key is stored in the same directory, so use these certificates only for development.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !cmd.Flags().Changed("hosts") {
				hosts = issuedHosts(dir, hosts)
			}
			if len(hosts) == 0 {
				return errors.New("--hosts is empty: list the host names and IP addresses for the certificates")
			}
			return makeCerts(cmd.OutOrStdout(), dir, hosts, users)
		},
	}
	cmd.Flags().StringVar(&dir, "dir", dir, "directory for certificates and keys")
	cmd.Flags().StringSliceVar(&hosts, "hosts", hosts, "comma-separated host names and IP addresses for which the certificates are valid")
	cmd.Flags().StringSliceVar(&users, "users", users, "comma-separated users for which client certificates are issued")
	return cmd
}

// issuedHosts returns the names of the server certificate in dir, or fallback if it cannot be read. Running servers
// reload their certificates, so a renewal with fewer names would lock out their clients and peers.
func issuedHosts(dir string, fallback []string) []string {
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "server.crt"), filepath.Join(dir, "server.key"))
	if err != nil {
		return fallback
	}
	hosts := pair.Leaf.DNSNames
	for _, ip := range pair.Leaf.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

func makeCerts(out io.Writer, dir string, hosts, users []string) error {
	authority, err := certs.Open(dir)
	if err != nil {
		return err
	}
	all := []certs.Request{{File: "server", CommonName: "quartet", Hosts: hosts}, {File: "peer", CommonName: "quartet-member", Hosts: hosts}}
	for _, role := range []string{daemon.RoleConsensusd, daemon.RoleStored, daemon.RoleLeased, daemon.RoleGatewayd, "nats"} {
		all = append(all, certs.Request{File: role, CommonName: role, Roles: []string{role}, Hosts: hosts})
	}
	for _, user := range users {
		if user == "" || filepath.Base(user) != user {
			return fmt.Errorf("--users=%s: a user name must be a valid file name", user)
		}
		all = append(all, certs.Request{File: "user-" + user, CommonName: user, Roles: []string{certs.RoleUser}})
	}
	fmt.Fprintln(out, filepath.Join(dir, "ca.crt"))
	for _, r := range all {
		if _, err := authority.Issue(r); err != nil {
			return err
		}
		fmt.Fprintln(out, filepath.Join(dir, r.File+".crt"))
	}
	return nil
}
