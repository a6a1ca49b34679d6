package authn

import (
	"crypto"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// JWT gives out and takes tokens as RFC 7519 has them, with etcd's claims. They hold
// until users or roles change, or their time is over.
type JWT struct {
	method       jwt.SigningMethod
	signs, knows any // private and public key; signs is nil if only verifying
	ttl          time.Duration
	// membersSign is true if the public key comes from members that have the private key. A login then returns a
	// simple token with the lifetime of a JWT, which those members accept.
	membersSign bool
	// Withdrawn, unless it is nil, reports whether the members have replaced an inherited key. No JWT is valid then.
	Withdrawn func() bool
}

// errVerifyOnly is etcd's answer of a gateway that has no private key.
var errVerifyOnly = errors.New("auth: token signing attempted with verify-only key")

// ParseTokens reads etcd's --auth-token and its key files, and logs what has no effect. It returns nil for simple tokens.
func ParseTokens(spec string) (*JWT, error) {
	j, options, err := parseOptions(spec)
	if j == nil {
		if err == nil && strings.Contains(spec, "-key=") {
			slog.Warn("the key files of --auth-token have no effect, because its type is not jwt", "auth-token", spec)
		}
		return nil, err
	}
	for option := range options {
		if !slices.Contains([]string{"sign-method", "ttl", "priv-key", "pub-key"}, option) {
			slog.Warn("an unknown option of --auth-token has no effect", "option", option)
		}
	}
	return j, j.readKeys(options["priv-key"], options["pub-key"])
}

// parseOptions returns a JWT without keys, and all options. The JWT is nil for simple tokens and after an error.
func parseOptions(spec string) (*JWT, map[string]string, error) {
	kind, rest, _ := strings.Cut(spec, ",")
	if kind == "simple" || (kind == "" && rest != "") { // etcd starts with options that lack a type
		return nil, nil, nil
	}
	if kind != "jwt" {
		return nil, nil, fmt.Errorf("unknown token type %q; use simple, or jwt followed by its options", kind)
	}
	options := make(map[string]string)
	for pair := range strings.SplitSeq(rest, ",") {
		key, value, ok := strings.Cut(pair, "=")
		if _, again := options[key]; !ok || again {
			return nil, nil, fmt.Errorf("invalid option %q; specify each option once, as key=value", pair)
		}
		options[key] = value
	}
	j := &JWT{method: jwt.GetSigningMethod(options["sign-method"]), ttl: 5 * time.Minute}
	if j.method == nil {
		return nil, nil, fmt.Errorf("sign-method=%s: unknown signing method; use RS256, ES256, EdDSA, HS256 or another algorithm of RFC 7518", options["sign-method"])
	}
	if ttl := options["ttl"]; ttl != "" {
		var err error
		j.ttl, err = time.ParseDuration(ttl)
		if err != nil {
			return nil, nil, fmt.Errorf("ttl=%s: invalid duration; use a value such as 5m", ttl)
		}
	}
	return j, options, nil
}

// ExpiresAtOnce reports whether the TTL is not positive, which etcd accepts. It is false for a nil JWT.
func (j *JWT) ExpiresAtOnce() bool { return j != nil && j.ttl <= 0 }

// readKeys loads the keys of the signing method. A shared key is the file's exact bytes, as in etcd.
func (j *JWT) readKeys(private, public string) error {
	privateFile, privateErr := readKey("priv-key", private)
	publicFile, publicErr := readKey("pub-key", public)
	err := errors.Join(privateErr, publicErr)
	if err != nil {
		return err
	}
	if len(privateFile.Raw) == 0 && len(publicFile.Raw) == 0 {
		return errors.New("priv-key or pub-key must name a file")
	}
	if _, ok := j.method.(*jwt.SigningMethodHMAC); ok {
		if len(privateFile.Raw) == 0 {
			return errors.New("priv-key must name the file that contains the shared key")
		}
		trust.Warn(slog.Default(), public, errors.New("a signing method with a shared key does not use pub-key"))
		j.signs = privateFile.Raw
		j.knows = privateFile.Raw
		return nil
	}
	if len(privateFile.Raw) > 0 {
		j.signs, err = parsePrivate(j.method, []byte(privateFile.Text))
		if err != nil {
			return errors.Join(fmt.Errorf("priv-key=%s: %w", private, err), trust.CheckPEM(private))
		}
		j.knows = j.signs.(crypto.Signer).Public()
	}
	if len(publicFile.Raw) == 0 {
		return nil
	}
	known, err := parsePublic(j.method, []byte(publicFile.Text))
	if err != nil {
		return errors.Join(fmt.Errorf("pub-key=%s: %w", public, err), trust.CheckPEM(public))
	}
	if own, ok := j.knows.(interface{ Equal(crypto.PublicKey) bool }); ok && !own.Equal(known) {
		return errors.New("pub-key does not match priv-key")
	}
	j.knows = known
	return nil
}

// readKey reads the file of an option. An empty path gives an empty key.
func readKey(option, path string) (settings.Secret, error) {
	if path == "" {
		return settings.Secret{}, nil
	}
	file, err := settings.ReadSecret(path)
	if err != nil {
		err = fmt.Errorf("%s=%s: %w", option, path, err)
	} else if len(file.Raw) == 0 {
		trust.Warn(slog.Default(), path, errors.New("the file is empty"))
	} else if strings.Count(file.Text, "-----BEGIN") > 1 {
		trust.Warn(slog.Default(), path, errors.New("only the first block of the file is used for JWTs"))
	}
	return file, err
}

func parsePrivate(m jwt.SigningMethod, b []byte) (any, error) {
	switch m.(type) {
	case *jwt.SigningMethodECDSA:
		return jwt.ParseECPrivateKeyFromPEM(b)
	case *jwt.SigningMethodEd25519:
		return jwt.ParseEdPrivateKeyFromPEM(b)
	default:
		return jwt.ParseRSAPrivateKeyFromPEM(b)
	}
}

func parsePublic(m jwt.SigningMethod, b []byte) (any, error) {
	switch m.(type) {
	case *jwt.SigningMethodECDSA:
		return jwt.ParseECPublicKeyFromPEM(b)
	case *jwt.SigningMethodEd25519:
		return jwt.ParseEdPublicKeyFromPEM(b)
	default:
		return jwt.ParseRSAPublicKeyFromPEM(b)
	}
}

func (j *JWT) sign(user string, revision uint64, renews bool) (string, error) {
	if j.signs == nil {
		return "", errVerifyOnly
	}
	claims := jwt.MapClaims{"username": user, "revision": revision, "exp": time.Now().Add(j.ttl).Unix()}
	if renews {
		claims["renews"] = true
	}
	return jwt.NewWithClaims(j.method, claims).SignedString(j.signs)
}

// loginClaims are the claims that describe a login.
type loginClaims struct {
	jwt.RegisteredClaims
	User   string `json:"username"`
	Renews bool   `json:"renews"`
}

// peekClaims reads a token without verifying it. The claims of a malformed token are empty.
func peekClaims(token string) loginClaims {
	var claims loginClaims
	_, _, err := jwt.NewParser().ParseUnverified(token, &claims)
	if err != nil || claims.ExpiresAt == nil {
		return loginClaims{}
	}
	return claims
}

// verify returns the user of a JWT that is valid at a time.
func (j *JWT) verify(token string, at time.Time) (auth.Caller, bool) {
	if j.Withdrawn != nil && j.Withdrawn() {
		return auth.Caller{}, false
	}
	parser := jwt.NewParser(jwt.WithValidMethods([]string{j.method.Alg()}), jwt.WithTimeFunc(func() time.Time { return at }))
	claims := jwt.MapClaims{}
	if _, err := parser.ParseWithClaims(token, claims, func(*jwt.Token) (any, error) { return j.knows, nil }); err != nil {
		return auth.Caller{}, false
	}
	user, named := claims["username"].(string)
	revision, bound := claims["revision"].(float64)
	if !named || user == "" || !bound || revision < 1 {
		return auth.Caller{}, false
	}
	return auth.Caller{User: user, Revision: uint64(revision)}, true
}
