package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
)

// composeChecks are command lines that use the variables of docker-compose.yml. The addresses only satisfy required flags.
var composeChecks = []string{
	"leased --consensus=c:1 --store=s:1 --log-level=$QUARTET_LOG_LEVEL " +
		"--auto-compaction-mode=$QUARTET_AUTO_COMPACTION_MODE --auto-compaction-retention=$QUARTET_AUTO_COMPACTION_RETENTION",
	"stored --member-consensus=c:1 --data-dir=/data --engine=$QUARTET_ENGINE_1",
	"stored --member-consensus=c:1 --data-dir=/data --engine=$QUARTET_ENGINE_2",
	"stored --member-consensus=c:1 --data-dir=/data --engine=$QUARTET_ENGINE_3",
	"gatewayd --consensus=c:1 --console-writes=$QUARTET_CONSOLE_WRITES --cert-file=$QUARTET_GATEWAYD_CERT_FILE --key-file=$QUARTET_GATEWAYD_KEY_FILE",
	"gatewayd --consensus=c:1 --auto-tls --trusted-ca-file=$QUARTET_TLS_CA",
}

// checkEnvCommand is the service "check" of docker-compose.yml. One container validates the settings of all daemons.
func checkEnvCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "check-env",
		Short:  "Validate the variables of docker-compose.yml",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := errors.Join(checkTLS(), checkOutputs())
			for _, line := range composeChecks {
				err = errors.Join(err, checkCommandLine(line))
			}
			if err == nil {
				fmt.Fprintln(cmd.OutOrStdout(), "the settings are valid")
			}
			return err
		},
	}
}

// checkTLS refuses half of the TLS settings. The backup and "quartet status" use TLS only if they have the CA.
func checkTLS() error {
	if (os.Getenv("QUARTET_GATEWAYD_CERT_FILE") == "") != (os.Getenv("QUARTET_TLS_CA") == "") {
		return errors.New("QUARTET_GATEWAYD_CERT_FILE and QUARTET_TLS_CA: set both for TLS, or neither")
	}
	return nil
}

// checkOutputs validates the places of the audit log and of the backup. It does not contact a bucket. The containers are
// read-only outside their volumes, and a restore mounts only the volume of QUARTET_BACKUP_DIR.
func checkOutputs() (err error) {
	audit, dir := os.Getenv("QUARTET_AUDIT_LOG_FILE"), os.Getenv("QUARTET_BACKUP_DIR")
	if audit != "" && audit != "-" {
		err = fmt.Errorf(`QUARTET_AUDIT_LOG_FILE=%s: must be "-" or empty, because a gateway's container is read-only`, audit)
	}
	if dir != "" && unix.Access(dir, unix.W_OK) != nil {
		err = errors.Join(err, fmt.Errorf("QUARTET_BACKUP_DIR: must be a directory that user %d can write", os.Getuid()))
	}
	url := os.Getenv("QUARTET_BACKUP_URL")
	if url == "" {
		return err
	}
	if !strings.HasPrefix(url, "s3://") {
		return errors.Join(err, errors.New("QUARTET_BACKUP_URL: must begin with s3://; for a directory, set QUARTET_BACKUP_DIR"))
	}
	_, refusal := openBackup("QUARTET_BACKUP_URL", url)
	if refusal == nil {
		return err
	}
	names := strings.NewReplacer("AWS_ACCESS_KEY_ID", "QUARTET_BACKUP_KEY_ID", "AWS_SECRET_ACCESS_KEY", "QUARTET_BACKUP_SECRET")
	return errors.Join(err, errors.New(names.Replace(refusal.Error())))
}

// checkCommandLine runs a line of composeChecks with --print-config. It omits the flags whose variables are empty. The
// error names the variables in place of the flags.
func checkCommandLine(line string) error {
	var args []string
	names := []string{"the password of root", "QUARTET_ROOT_PASSWORD"} // the gateway reads it without a flag
	for arg := range strings.FieldsSeq(line) {
		flag, variable, found := strings.Cut(arg, "=$")
		if !found {
			args = append(args, arg)
			continue
		}
		names = append(names, flag, variable)
		value := os.Getenv(variable)
		if value != "" {
			args = append(args, flag+"="+value)
		}
	}
	root := command()
	root.SetOut(io.Discard)
	root.SetArgs(append(args, "--print-config"))
	err := root.Execute()
	if err != nil {
		return errors.New(strings.NewReplacer(names...).Replace(err.Error()))
	}
	return nil
}
