// Package envcheck is the command check-env, which validates the variables of docker-compose.yml before any daemon starts.
package envcheck

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/trust"
	"github.com/quartet-kv/quartet/stored"
)

// rootPasswordBytesMax is the limit of bcrypt.
const rootPasswordBytesMax = 72

// ComposeMemoryLimit is the budget of a gateway in docker-compose.yml: three quarters of its mem_limit.
const ComposeMemoryLimit = 1536 << 20

// timingFlags are the flags for Raft's timing, which a separate consensusd and a member limit differently.
const timingFlags = "--election-timeout=$QUARTET_ELECTION_TIMEOUT --heartbeat-interval=$QUARTET_HEARTBEAT_INTERVAL"

// composeChecks are command lines that use the variables of docker-compose.yml. The addresses only satisfy required flags.
// The empty --initial-keys hides QUARTET_INITIAL_KEYS, whose path is relative to the project. --memory-budget hides
// the limit of the check's own container; checkCache knows that of the gateways.
var composeChecks = []string{
	"consensusd --member=name=default,peer=http://c:1 " + timingFlags,
	"leased --consensus=c:1 --store=s:1 --log-level=$QUARTET_LOG_LEVEL --checkpoint-interval=$QUARTET_CHECKPOINT_INTERVAL --grace=$QUARTET_ELECTION_TIMEOUT " +
		"--auto-compaction-mode=$QUARTET_AUTO_COMPACTION_MODE --auto-compaction-retention=$QUARTET_AUTO_COMPACTION_RETENTION",
	"gatewayd --consensus=c:1 --initial-keys= --memory-budget=1024GiB --election-timeout=$QUARTET_ELECTION_TIMEOUT --console-writes=$QUARTET_CONSOLE_WRITES " +
		"--cert-file=$QUARTET_GATEWAYD_CERT_FILE --key-file=$QUARTET_GATEWAYD_KEY_FILE",
	"gatewayd --consensus=c:1 --initial-keys= --memory-budget=1024GiB --auto-tls --trusted-ca-file=$QUARTET_TLS_CA --cert-file=$QUARTET_TLS_CLIENT_CERT --key-file=$QUARTET_TLS_CLIENT_KEY",
}

// tlsNeeds pairs a variable with the variables without which it has no effect, or locks out the backup and "quartet status".
var tlsNeeds = [][]string{
	{"QUARTET_GATEWAYD_CERT_FILE", "QUARTET_TLS_CA"},
	{"QUARTET_TLS_CA", "QUARTET_GATEWAYD_CERT_FILE"},
	{"QUARTET_GATEWAYD_TLS_MIN_VERSION", "QUARTET_GATEWAYD_CERT_FILE"},
	{"QUARTET_GATEWAYD_TRUSTED_CA_FILE", "QUARTET_GATEWAYD_CERT_FILE", "QUARTET_TLS_CLIENT_CERT", "QUARTET_TLS_CLIENT_KEY"},
	{"QUARTET_TLS_CLIENT_CERT", "QUARTET_GATEWAYD_TRUSTED_CA_FILE"},
	{"QUARTET_GATEWAYD_CLIENT_CERT_AUTH", "QUARTET_GATEWAYD_TRUSTED_CA_FILE", "QUARTET_GATEWAYD_CERT_FILE"},
	{"QUARTET_GATEWAYD_CLIENT_CRL_FILE", "QUARTET_GATEWAYD_TRUSTED_CA_FILE"},
	{"QUARTET_GATEWAYD_CLIENT_CERT_ALLOWED_CN", "QUARTET_GATEWAYD_TRUSTED_CA_FILE"},
	{"QUARTET_GATEWAYD_CLIENT_CERT_ALLOWED_HOSTNAME", "QUARTET_GATEWAYD_TRUSTED_CA_FILE"},
}

// Program has the parts of the command line that the check uses.
type Program struct {
	// Root returns a new root command.
	Root func() *cobra.Command
	// OpenBackup parses the location of a backup. Its errors use the given name for it.
	OpenBackup func(name, url string) (objects.Store, error)
	// ExpectBackup creates the status file of a wanted backup.
	ExpectBackup func(statusFile string, wanted bool) error
	// ClientVariables are the variables of the client tools.
	ClientVariables []string
}

// envCheck is one run of check-env.
type envCheck struct {
	Program

	dirs                                    []string
	backupDir, prefix, statusFile, keysFile string
	oldBackupDir                            string
	user                                    int
	members, forget                         bool

	warnings      io.Writer
	settings      map[string]string   // as the user wrote them
	lines         map[string][]string // for each name, the text after "=" in each file
	overrides     string              // the text of the user's override files
	overrideFiles []string            // their names
	ignoredFiles  string              // the COMPOSE_FILE of the clone's .env, if an application includes the clone
	wantsBackup   bool                // a setting asks for a backup
}

// Command is the service "check" of docker-compose.yml. One container validates the settings of all daemons.
func Command(program Program) *cobra.Command {
	c := &envCheck{Program: program}
	cmd := &cobra.Command{Use: "check-env", Short: "Validate the variables of docker-compose.yml", Hidden: true, Args: cobra.NoArgs, RunE: c.run}
	cmd.Flags().StringSliceVar(&c.dirs, "dirs", nil, "directories that may contain .env, the clone first")
	cmd.Flags().IntVar(&c.user, "uid", 0, "user and group to continue as after reading .env; 0 changes neither")
	cmd.Flags().StringVar(&c.backupDir, "backup-dir", "", "path at which QUARTET_BACKUP_DIR is mounted")
	cmd.Flags().StringVar(&c.oldBackupDir, "old-backup-dir", "", "only prepare --backup-dir, with a copy of the backup in this directory")
	cmd.Flags().StringVar(&c.prefix, "prefix", "", "prefix of the profiles' names")
	cmd.Flags().BoolVar(&c.members, "members", false, "check for the profiles compact and single")
	cmd.Flags().StringVar(&c.statusFile, "status-file", "", "the backup's status file, which is created if a setting asks for a backup")
	cmd.Flags().StringVar(&c.keysFile, "keys-file", "", "file that receives a copy of QUARTET_INITIAL_KEYS, or is emptied")
	cmd.Flags().BoolVar(&c.forget, "forget-backup", false, "only delete --status-file")
	return cmd
}

func (c *envCheck) run(cmd *cobra.Command, _ []string) (err error) {
	c.warnings = cmd.ErrOrStderr()
	if c.forget {
		return os.Remove(c.statusFile)
	}
	if c.oldBackupDir != "" {
		return c.prepareBackupDir()
	}
	if c.members { // the service "check" has done the rest
		// A member's container gets the password under another name, and the member would refuse these.
		err = errors.Join(os.Unsetenv("QUARTET_ROOT_PASSWORD"), os.Unsetenv("QUARTET_GATEWAYD_ROOT_PASSWORD"))
		return errors.Join(err, c.checkBackupRuns(), c.checkCommandLine("member --data-dir=/tmp/unused --initial-keys= "+timingFlags))
	}
	c.readSettings()
	keys, err := c.readInitialKeys()
	if c.user != 0 {
		err = errors.Join(err, syscall.Setgroups(nil), syscall.Setgid(c.user), syscall.Setuid(c.user))
	}
	err = errors.Join(err, c.checkNames(), c.checkValues(), c.checkOverrides(), checkGateways(), checkCache(), c.checkEngines(), checkTLS(),
		c.checkBackupRuns(), c.checkOutputs(cmp.Or(c.backupDir, os.Getenv("QUARTET_BACKUP_DIR"))))
	if len(os.Getenv("QUARTET_ROOT_PASSWORD")) > rootPasswordBytesMax {
		err = errors.Join(err, fmt.Errorf("QUARTET_ROOT_PASSWORD: use at most %d bytes", rootPasswordBytesMax))
	}
	for _, line := range composeChecks {
		refusal := c.checkCommandLine(line)
		err = errors.Join(err, refusal)
		if refusal != nil && !strings.HasPrefix(line, "leased") {
			break // the later lines read the election timeout or QUARTET_GATEWAYD_* too, and would repeat or misplace the blame
		}
	}
	bind := strings.Trim(os.Getenv("QUARTET_BIND"), "[]")
	if bind != "" && !net.ParseIP(bind).IsLoopback() && !isOn("QUARTET_ROOT_PASSWORD") && !isOn("QUARTET_GATEWAYD_TRUSTED_CA_FILE") {
		c.warn("QUARTET_BIND opens the cluster to other machines without auth; set QUARTET_ROOT_PASSWORD")
	}
	if strings.Contains(os.Getenv("QUARTET_GATEWAYD_CACHE_PREFIXES"), ", ") {
		c.warn("QUARTET_GATEWAYD_CACHE_PREFIXES has a space after a comma, which becomes a part of the next prefix")
	}
	if err == nil && c.keysFile != "" {
		err = errors.Join(c.copyInitialKeys(keys), recordProject(filepath.Dir(c.keysFile)))
	}
	if err == nil {
		fmt.Fprintln(cmd.OutOrStdout(), "the settings are valid")
		err = c.ExpectBackup(c.statusFile, c.wantsBackup)
	}
	return err
}

// recordProject writes two records into dir: the directory that the cluster belongs to, and the settings of its networks.
// deploy/docker/apply.sh passes both, and reads them in its next run. Compose's own commands leave them unchanged.
func recordProject(dir string) error {
	owner := os.Getenv("CLUSTER_OWNER")
	if owner == "" {
		return nil
	}
	return errors.Join(
		durable.WriteFile(filepath.Join(dir, "owner"), []byte(owner), 0o644),
		durable.WriteFile(filepath.Join(dir, "networks"), []byte(os.Getenv("CLUSTER_NETWORKS")), 0o644),
	)
}

func (c *envCheck) warn(format string, args ...any) {
	fmt.Fprintf(c.warnings, "warning: "+format+"\n", args...)
}

// checkGateways refuses a number of gateways that leaves clients without service.
func checkGateways() error {
	value := cmp.Or(os.Getenv("QUARTET_GATEWAYS"), "1")
	count, err := strconv.Atoi(strings.TrimSpace(value))
	if err != nil || count < 1 {
		return fmt.Errorf("QUARTET_GATEWAYS=%q: must be a number from 1, because only gateways serve clients", value)
	}
	return nil
}

// checkCache refuses a cache with which the gateways would not start.
func checkCache() error {
	const name = "QUARTET_GATEWAYD_CACHE_BYTES"
	bytes, _ := budget.ParseSize(strings.TrimSpace(os.Getenv(name))) // composeChecks reports an invalid size
	err := gatewayd.CheckCacheBytes(bytes, ComposeMemoryLimit)
	if err == nil || isIgnored(name) {
		return nil
	}
	return fmt.Errorf("%s=%s: %w; if you have raised the gateways' mem_limit, add %[1]s to QUARTET_CHECK_IGNORE", name, os.Getenv(name), err)
}

// checkEngines refuses an engine that this program lacks. It also refuses the memory engine, with which only a new store starts.
func (c *envCheck) checkEngines() (err error) {
	for _, name := range []string{"QUARTET_ENGINE", "QUARTET_ENGINE_1", "QUARTET_ENGINE_2", "QUARTET_ENGINE_3", "QUARTET_ENGINE_4", "QUARTET_ENGINE_5"} {
		if parsedValue(stored.Command(), "engine", os.Getenv(name)) != stored.EngineMemory {
			err = errors.Join(err, c.checkCommandLine("stored --member-consensus=c:1 --data-dir=/data --engine=$"+name))
		} else if !isIgnored(name) {
			err = errors.Join(err, fmt.Errorf("%s=memory: a store that has data refuses this engine, and a new store loses its data at each stop; "+
				"use badger or pebble, or for a new, disposable cluster add %[1]s to QUARTET_CHECK_IGNORE", name))
		}
	}
	return err
}

// checkTLS refuses incomplete TLS settings, and an unusable revocation list.
func checkTLS() (err error) {
	const list = "QUARTET_GATEWAYD_CLIENT_CRL_FILE"
	_, unusable := trust.ReadRevocations(os.Getenv(list))
	if unusable != nil && isOn(list) && !isIgnored(list) {
		err = fmt.Errorf("%s: %w; every client would be rejected", list, unusable)
	}
	for _, names := range tlsNeeds {
		for _, needed := range names[1:] {
			if isOn(names[0]) && !isOn(needed) && !isIgnored(names[0]) {
				err = errors.Join(err, fmt.Errorf("%s: also set %s", names[0], needed))
			}
		}
	}
	return err
}

// checkBackupRuns refuses the backup's settings for the clusters that have no backup. An inactive profile gets only a
// warning, because the check cannot see Compose's flag --profile. So does a profile in another letter case, which Compose
// does not activate.
func (c *envCheck) checkBackupRuns() (err error) {
	active := func(profile string) bool { return isListed(c.prefix+profile, os.Getenv("COMPOSE_PROFILES")) }
	profiles := strings.ToLower(os.Getenv("COMPOSE_PROFILES"))
	for name, asks := range map[string]bool{
		"QUARTET_BACKUP_DIR": isOn("QUARTET_BACKUP_DIR"), "QUARTET_BACKUP_URL": isOn("QUARTET_BACKUP_URL"),
		"COMPOSE_PROFILES": isListed(c.prefix+"backup", profiles) || isListed("backup", profiles),
	} {
		c.wantsBackup = c.wantsBackup || (asks && !isIgnored(name))
		switch {
		case !asks || isIgnored(name):
		case c.members || active("single") || active("compact"):
			err = errors.Join(err, fmt.Errorf("%s asks for a backup, which only the default cluster has; "+
				"to run the profile single or compact without a backup, add %[1]s to QUARTET_CHECK_IGNORE", name))
		case !active("backup"):
			c.warn("%s: the backup runs only with the profile %sbackup, in --profile or the project's COMPOSE_PROFILES", name, c.prefix)
		}
	}
	return err
}

// checkOutputs validates the places of the audit log and of the backup. It does not contact a bucket. The containers are
// read-only outside their volumes, and a restore mounts only the volume of QUARTET_BACKUP_DIR.
func (c *envCheck) checkOutputs(dir string) (err error) {
	audit := os.Getenv("QUARTET_AUDIT_LOG_FILE")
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
	if !strings.HasPrefix(strings.ToLower(url), "s3://") {
		return errors.Join(err, errors.New("QUARTET_BACKUP_URL: must begin with s3://; for a directory, set QUARTET_BACKUP_DIR"))
	}
	_, refusal := c.OpenBackup("QUARTET_BACKUP_URL", url)
	if refusal == nil {
		return err
	}
	names := strings.NewReplacer("AWS_ACCESS_KEY_ID", "QUARTET_BACKUP_KEY_ID", "AWS_SECRET_ACCESS_KEY", "QUARTET_BACKUP_SECRET")
	return errors.Join(err, errors.New(names.Replace(refusal.Error())))
}

// parsedValue returns a value in the standard spelling in which a daemon's flag stores it, or "" if the flag refuses it.
func parsedValue(daemon *cobra.Command, flag, value string) string {
	if daemon.Flags().Set(flag, value) != nil {
		return ""
	}
	return daemon.Flag(flag).Value.String()
}

// checkCommandLine runs a line of composeChecks with --print-config. It omits the flags whose variables are empty. The
// error names the variables in place of the flags.
func (c *envCheck) checkCommandLine(line string) error {
	var args, names []string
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
	root := c.Root()
	root.SetOut(io.Discard)
	root.SetArgs(append(args, "--print-config"))
	err := root.Execute()
	if err != nil {
		return errors.New(strings.NewReplacer(names...).Replace(err.Error()))
	}
	return nil
}
