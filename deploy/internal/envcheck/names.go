package envcheck

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/gatewayd"
)

// Protection is a variable of docker-compose.yml that protects the cluster. The other fields recognize wrong names for it.
type Protection struct {
	Variable string // empty for the protections that the file does not offer
	synonyms string // separated by spaces, without NamePrefix
	words    string // a pattern for names that begin with QUARTET_; an application's ETCD_PASSWORD must not match
}

// clientCertAuthVariable is the only protection that is a Boolean.
const clientCertAuthVariable = "QUARTET_GATEWAYD_CLIENT_CERT_AUTH"

// Protections has the specific words before the general ones.
var Protections = []Protection{
	{"", "AUTH_TOKEN AUTH_TOKEN_TTL BCRYPT_COST CIPHER_SUITES TLS_MAX_VERSION WITHOUT_JSON PEER_AUTO_TLS PEER_CERT_FILE " +
		"PEER_KEY_FILE PEER_CRL_FILE PEER_TRUSTED_CA_FILE PEER_CLIENT_CERT_AUTH PEER_CERT_ALLOWED_CN PEER_CERT_ALLOWED_HOSTNAME", "ENCRYPT|JWT|CIPHER|PEER_TLS"},
	{"QUARTET_GATEWAYD_CORS", "", "_CORS"},
	{"QUARTET_GATEWAYD_HOST_WHITELIST", "", "WHITELIST"},
	{"QUARTET_GATEWAYD_CLIENT_CRL_FILE", "", "CRL"},
	{"QUARTET_GATEWAYD_CLIENT_CERT_ALLOWED_CN", "", "ALLOWED_(CN|NAME)|_CN$"},
	{"QUARTET_GATEWAYD_CLIENT_CERT_ALLOWED_HOSTNAME", "", "ALLOWED_HOST"},
	{"QUARTET_GATEWAYD_TRUSTED_CA_FILE", "CLIENT_CERT_FILE CLIENT_CA_FILE", "(TRUSTED|CLIENT|GATEWAYD)_CA(_|$)"},
	{clientCertAuthVariable, "", "CLIENT_CERT|(CERT|CLIENT)_AUTH|MTLS"},
	{"QUARTET_GATEWAYD_TLS_MIN_VERSION", "", "TLS_MIN|MIN_TLS|TLS_VERSION"},
	{"QUARTET_GATEWAYD_KEY_FILE", "", "(TLS|GATEWAYD)_KEY$"},
	{"QUARTET_GATEWAYD_CERT_FILE", "AUTO_TLS", "_(TLS|SSL|HTTPS|CERT)"},
	{"QUARTET_ROOT_PASSWORD", "ROOT_PASSWORD_FILE ROOT_PASS ROOT_PWD AUTH_ENABLED ENABLE_AUTH", "_(ROOT_?(PAS|PW|SECRET)|PAS+(W|$)|PWD?$|AUTH(_|ENT|$))"},
	{"QUARTET_AUDIT_LOG_FILE", "", "AUDIT"},
	{"QUARTET_BACKUP_URL", "", "BACKUP_(TO$|BUCKET|S3)"},
	{"QUARTET_BACKUP_DIR", "", "BACKUP_(PATH|DIR)|BACKUPS?(_ENABLED?)?$"},
}

var (
	// OtherVariables are the variables of docker-compose.yml that are not in Protections.
	OtherVariables = strings.Fields(`QUARTET_IMAGE QUARTET_GO_IMAGE QUARTET_PORTS QUARTET_BIND QUARTET_HOSTS QUARTET_GATEWAYS QUARTET_LOG_LEVEL
		QUARTET_CONSOLE_PORT QUARTET_CONSOLE_WRITES QUARTET_SINGLE_PORT QUARTET_COMPACT_PORT_1 QUARTET_COMPACT_PORT_2 QUARTET_COMPACT_PORT_3
		QUARTET_ENGINE QUARTET_ENGINE_1 QUARTET_ENGINE_2 QUARTET_ENGINE_3 QUARTET_ENGINE_4 QUARTET_ENGINE_5
		QUARTET_ELECTION_TIMEOUT QUARTET_HEARTBEAT_INTERVAL QUARTET_CHECKPOINT_INTERVAL QUARTET_INITIAL_KEYS
		QUARTET_GATEWAYD_CACHE_BYTES QUARTET_GATEWAYD_CACHE_PREFIXES QUARTET_GATEWAYD_MAX_STALENESS
		QUARTET_AUTO_COMPACTION_MODE QUARTET_AUTO_COMPACTION_RETENTION QUARTET_BACKUP_KEY_ID
		QUARTET_BACKUP_SECRET QUARTET_TLS_CA QUARTET_TLS_CLIENT_CERT QUARTET_TLS_CLIENT_KEY QUARTET_ENV_FILE QUARTET_CHECK_IGNORE`)
	NamePrefix = regexp.MustCompile(`^(QUARTET_|ETCD_|GATEWAYD_)+(GATEWAY_|MEMBER_|SINGLE_|COMPACT_|UP_)?`)
	offValue   = regexp.MustCompile(`^(?i:|0|f|false|n|no|off|none|disabled|\$\{\w+:?-(|false)\})$`)
	emptyValue = regexp.MustCompile(`^(\$\{\w+:?-\})?$`)
)

// checkNames refuses each setting that asks for a protection that is off, and warns about Quartet's other unused names.
// Its messages have no values, because any of them may be a password.
func (c *envCheck) checkNames() (err error) {
	for _, name := range slices.Sorted(maps.Keys(c.settings)) {
		standard := strings.ToUpper(strings.NewReplacer("-", "_", ".", "_").Replace(name))
		own := strings.HasPrefix(standard, "QUARTET_")
		var right string
		var protects bool
		if !slices.Contains(c.ClientVariables, standard) {
			right, protects = FindProtection(standard, own)
		}
		off := offValue
		if name == right && name != clientCertAuthVariable { // to a daemon, "no" is a password like any other
			off = emptyValue
		}
		missing := protects && !off.MatchString(strings.TrimSpace(c.settings[name])) && !isOn(right)
		use := `(?m)^[^#\n]*\b`
		if right != "" { // an application's use of the variable protects nothing
			use += `QUARTET_(GATEWAYD|MEMBER)_\w+[:=][ "']*\$\{?`
		}
		switch {
		case isIgnored(name), slices.Contains(OtherVariables, name):
		case name == right && missing:
			err = errors.Join(err, fmt.Errorf("%s: Compose did not pass on the file's value; check the line's syntax and quotes, "+
				"the shell's variables, --env-file, and env_file in an include", name))
		case name == right, regexp.MustCompile(use + regexp.QuoteMeta(name) + `\b`).MatchString(c.overrides):
		case missing && right == "":
			err = errors.Join(err, fmt.Errorf("%s has no effect: no variable offers this protection, so configure it in an override file", name))
		case missing:
			err = errors.Join(err, fmt.Errorf("%s has no effect: set %s", name, right))
		case own || protects:
			c.warn("%s is not used by Quartet's Compose file", name)
		}
	}
	if err != nil {
		return fmt.Errorf("%w\nif a variable is meant for something else, add its name to QUARTET_CHECK_IGNORE", err)
	}
	return nil
}

// FindProtection returns the variable for the protection that a name asks for. own is true for a name of Quartet's.
func FindProtection(name string, own bool) (variable string, found bool) {
	stem := NamePrefix.ReplaceAllString(name, "")
	for edits := range 3 {
		for _, p := range Protections {
			stems := strings.Fields(NamePrefix.ReplaceAllString(p.Variable, "") + " " + p.synonyms)
			similar := stem != name && slices.ContainsFunc(stems, func(s string) bool { return isNear(stem, s, edits) })
			if similar || isNear(name, p.Variable, edits) {
				return p.Variable, true
			}
		}
	}
	for _, p := range Protections {
		if own && regexp.MustCompile(p.words).MatchString(name) {
			return p.Variable, true
		}
	}
	return "", false
}

// isNear reports whether at most that many edits, and one in five letters, turn name into target. cobra has the edit
// distance. The final "=" keeps it from accepting every prefix.
func isNear(name, target string, edits int) bool {
	parent := &cobra.Command{SuggestionsMinimumDistance: min(edits, len(target)/5)}
	parent.AddCommand(&cobra.Command{Use: target + "=", Run: func(*cobra.Command, []string) {}})
	return len(parent.SuggestionsFor(name+"=")) > 0
}

// isOn reports whether a daemon takes a variable as set. Only a Boolean can be turned off with a word: to a daemon, the
// path "none" is a path.
func isOn(variable string) bool {
	value := os.Getenv(variable)
	if variable == clientCertAuthVariable {
		return parsedValue(gatewayd.Command(), "client-cert-auth", value) == "true"
	}
	return value != ""
}

func isIgnored(name string) bool { return isListed(name, os.Getenv("QUARTET_CHECK_IGNORE")) }

// isListed reports whether a comma-separated list has an item.
func isListed(item, list string) bool {
	return slices.Contains(strings.Fields(strings.ReplaceAll(list, ",", " ")), item)
}
