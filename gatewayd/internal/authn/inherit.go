package authn

import (
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"

	"github.com/golang-jwt/jwt/v5"
)

// checkBytes is the length of the value by which gateways compare their shared keys. Like any token, it helps to test
// guesses of a weak key.
const checkBytes = 2

// Describe returns the type of tokens in a form that may be published. It has a public key, but no private or shared
// key. A nil JWT stands for simple tokens.
func (j *JWT) Describe() string {
	if j == nil {
		return "simple"
	}
	text := fmt.Sprintf("jwt,sign-method=%s,ttl=%v", j.method.Alg(), j.ttl)
	if _, shared := j.method.(*jwt.SigningMethodHMAC); shared {
		mac, _ := j.method.Sign("key check", j.signs) // readKeys has checked the key's type
		return fmt.Sprintf("%s,shared-key-check=%x", text, mac[:checkBytes])
	}
	if j.signs == nil && !j.membersSign {
		text += ",verify-only=true"
	}
	key, _ := x509.MarshalPKIXPublicKey(j.knows) // the same package has parsed the key
	return text + ",pub-key=" + base64.RawStdEncoding.EncodeToString(key)
}

// InheritTokens is the inverse of Describe. It fails for a shared key.
func InheritTokens(description string) (*JWT, error) {
	j, options, err := parseOptions(description)
	if j == nil {
		return nil, err
	}
	if options["pub-key"] == "" {
		return nil, errors.New("the members do not publish a shared key")
	}
	key, err := base64.RawStdEncoding.DecodeString(options["pub-key"])
	if err != nil {
		return nil, err
	}
	j.membersSign = options["verify-only"] == ""
	j.knows, err = x509.ParsePKIXPublicKey(key)
	return j, err
}
