package inherit

import "os"

// The guards that other rules refer to.
const (
	plaintextGuard   = "listen-client-urls"
	certificateGuard = "client-cert-auth"
	originsGuard     = "cors"
	jsonGuard        = "without-json"
)

// Guard is a setting that protects a client port.
type Guard struct {
	// Flag names the guard in messages, and after GuardPrefix in the settings that a gateway publishes.
	Flag string
	// Consequence says what a gateway with the weaker guard does.
	Consequence string
	// Override is the FLAG=VALUE with which an operator lets a gateway lack the guard. A guard without one keeps no client
	// out, or is weaker only by choice, so it is only reported.
	Override string

	// value returns a Set or Unguarded, or "" if the guard cannot be compared.
	value func(Port) string
	// weaker replaces exceeds if theirs is a Set. The last argument has all settings of the other gateway.
	weaker func(own, theirs string, other map[string]string) bool
	// needsCertificates marks a guard that has an effect only together with certificateGuard.
	needsCertificates bool
	// optional marks a port that exists only if the operator sets its flag. A member need not publish such a guard, which is
	// enforced only against a file.
	optional bool
}

// Guards lists all guards. Other releases read their flags and values, which therefore must not change.
var Guards = []Guard{
	{
		Flag: "audit-log-file", Consequence: "writes no audit log",
		value: func(p Port) string { return setIf(p.AuditLogFile != "" && p.AuditLogFile != os.DevNull) },
	},
	{
		Flag: "cipher-suites", Consequence: "accepts other cipher suites",
		value: func(p Port) string { return knownIf(p.Secure && !p.RequiresTLS13, Set(p.cipherSuites()...)) },
	},
	{
		Flag: "client-cert-allowed-cn", Consequence: "admits other common names", Override: "client-cert-allowed-cn=", needsCertificates: true,
		value: func(p Port) string { return p.allowedNames(p.TLS.AllowedCNs) },
	},
	{
		Flag: "client-cert-allowed-hostname", Consequence: "admits certificates for other hosts", Override: "client-cert-allowed-hostname=", needsCertificates: true,
		value: func(p Port) string { return p.allowedNames(p.TLS.AllowedHostnames) },
	},
	{
		Flag: certificateGuard, Consequence: "admits clients without a certificate", Override: "client-cert-auth=false",
		value: func(p Port) string { return setIf(p.verifies()) },
	},
	{
		Flag: "client-crl-file", Consequence: "admits revoked certificates", Override: "client-crl-file=", needsCertificates: true,
		value: func(p Port) string { return p.fileEntries(p.TLS.CRLFile) },
		// This guard lists what is refused.
		weaker: func(own, theirs string, _ map[string]string) bool { return own == Unguarded || exceeds(theirs, own) },
	},
	{
		Flag: "console-listen", Consequence: "serves the console without TLS", Override: "console-listen=http://HOST:PORT", optional: true,
		value: func(p Port) string { return p.exposure(p.PlainConsole) }, weaker: exceedsMainPort,
	},
	{
		Flag: originsGuard, Consequence: "admits other origins", Override: "cors=*",
		value: func(p Port) string { return setIf(!hasWildcard(p.CORS), p.CORS...) },
	},
	{
		Flag: "enable-pprof", Consequence: "serves profiles without authentication",
		value: func(p Port) string { return setIf(!p.Profiles) },
	},
	{
		Flag: "host-whitelist", Consequence: "accepts other Host headers", Override: "host-whitelist=*",
		value: Port.hosts,
		// Each machine lists its own names.
		weaker: func(own, theirs string, _ map[string]string) bool {
			return exceeds(own, theirs) && !exceeds(theirs, own)
		},
	},
	{
		Flag: "listen-client-http-urls", Consequence: "serves HTTP without TLS", Override: "client-http-listen=http://HOST:PORT", optional: true,
		value: func(p Port) string { return p.exposure(p.PlainHTTP) }, weaker: exceedsMainPort,
	},
	{
		Flag: plaintextGuard, Consequence: "serves clients without TLS; use --cert-file and only https URLs", Override: "client-listen=http://HOST:PORT",
		value: func(p Port) string { return p.exposure(p.PlainClients) },
	},
	{
		Flag: "tls-max-version", Consequence: "does not offer TLS 1.3",
		value: func(p Port) string { return knownIf(p.Secure, setIf(p.OffersTLS13)) },
	},
	{
		Flag: "tls-min-version", Consequence: "does not require TLS 1.3",
		value: func(p Port) string { return knownIf(p.Secure, setIf(p.RequiresTLS13)) },
	},
	{
		Flag: "trusted-ca-file", Consequence: "admits clients of other CAs", Override: "trusted-ca-file=", needsCertificates: true,
		value: func(p Port) string { return p.fileEntries(p.TLS.TrustedCAFile) },
	},
	{
		Flag: jsonGuard, Consequence: "serves the JSON API, which a member disables with --enable-grpc-gateway=false", Override: "without-json=false",
		value: func(p Port) string { return setIf(p.WithoutJSON) },
	},
}

// exceedsMainPort compares a further port. It is no weakness if the other gateway's main port is as open.
func exceedsMainPort(own, theirs string, other map[string]string) bool {
	return exceeds(own, theirs) && exceeds(own, other[GuardPrefix+plaintextGuard])
}
