package main

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/services/certs"
	"github.com/quartet-kv/quartet/services/daemon"
)

// certsCommand makes what a cluster with TLS needs.
func certsCommand() *cobra.Command {
	dir, hosts, users := "./quartet-certs", []string{"127.0.0.1", "::1", "localhost"}, []string{"root"}
	cmd := &cobra.Command{
		Use:   "certs",
		Short: "Make a development CA and every certificate of a cluster",
		Long: `Makes a certificate authority (or uses the one that is there) and signs with it:

  server      for gateways, towards clients (--cert-file, --key-file)
  peer        for the members of compact clusters (--peer-cert-file, --peer-key-file);
              give --peer-cert-allowed-cn quartet-member too, or users' count as members'
  consensusd, stored, leased, gatewayd, nats
              for the daemons of split clusters, each with its role (--tls-cert, --tls-key)
  user-NAME   for clients; the common name is the user

The authority's key lies beside them: this is for development.`,
		Args:          cobra.NoArgs,
		SilenceUsage:  true,
		SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(hosts) == 0 {
				return errors.New("--hosts is empty: name the hosts and addresses that the certificates are for")
			}
			return makeCerts(cmd.OutOrStdout(), dir, hosts, users)
		},
	}
	cmd.Flags().StringVar(&dir, "dir", dir, "directory for certificates and keys")
	cmd.Flags().StringSliceVar(&hosts, "hosts", hosts, "names and addresses of the machines")
	cmd.Flags().StringSliceVar(&users, "users", users, "users to make client certificates for")
	return cmd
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
			return fmt.Errorf("--users=%s: not a name that a file can have", user)
		}
		all = append(all, certs.Request{File: "user-" + user, CommonName: user})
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
