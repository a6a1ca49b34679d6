package keytext

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// hidden replaces a password, as in url.URL.Redacted.
const hidden = "xxxxx"

// urlPassword matches a URL from "://" to the "@" after its password. A match ends before a space, a quotation mark
// or the "://" of another URL, so it stays within one element of a list and one field of a log record.
var urlPassword = regexp.MustCompile(`(://[^\s"/:]*:)(?:[^\s":]|:+[^\s"/:])*:*@`)

// privateKey matches a PEM key, which a user may give in place of its path.
var privateKey = regexp.MustCompile(`PRIVATE KEY-----[^"]*?-----END [A-Z ]*PRIVATE KEY`)

// credentials matches what precedes the host in each URL of a list. NATS takes a token there, and needs no scheme.
var credentials = regexp.MustCompile(`([a-z]+://)?[^,]*@`)

// userinfo matches what may precede the host in a URL, up to the "@". It excludes the comma, which separates URLs.
const userinfo = `([\w.~!$&'()*+;=:@-]|%[[:xdigit:]]{2})*@`

var (
	// addressFlag matches the flags that take addresses, and daemonFlag those that take the addresses of daemons to dial.
	addressFlag = regexp.MustCompile(`(urls|listen|addr|address|endpoints|proxy)$|^(member|initial-cluster)$`)
	daemonFlag  = regexp.MustCompile(`^(consensus|member-consensus|seed|store)$`)
	// wellFormed matches a list in which each "@" is part of a member's name or a socket's path, or ends the userinfo of
	// a URL. An element may begin with "KEY=".
	wellFormed = regexp.MustCompile(`^(\s*([^,@]*|name=[^,]*|([^,=]*=)?(unixs?:[^,:]*@[^,]*|\w+://(` + userinfo + `)?[^,@]*))(,|$))+$`)
	// wellFormedNATS matches a list of NATS URLs, whose schemes and ports are optional.
	wellFormedNATS = regexp.MustCompile(`^(\s*(\w+://)?(` + userinfo + `)?(\[[^,@]*\]|[^,@:]*)(:\d+)?(/[^,@]*)?\s*(,|$))+$`)
	// placeholder matches a password or a token that HideSetting has replaced.
	placeholder = regexp.MustCompile(`(^|[:/,])` + hidden + `@`)
)

// hasMalformedPassword reports whether the value of a flag has a password that HidePasswords may miss. Parsers cut such
// a password at its special characters, and quote the pieces in their errors.
func hasMalformedPassword(flag, value string) bool {
	if flag == "nats" {
		return strings.Contains(value, "@") && !wellFormedNATS.MatchString(value)
	}
	isAddress := addressFlag.MatchString(flag) || daemonFlag.MatchString(flag) || (strings.Contains(value, "://") && !strings.HasSuffix(flag, "-token"))
	return isAddress && HidePassword(value) != value && !wellFormed.MatchString(value)
}

// CheckPassword returns an error if the value of a server's flag has a password that cannot work. The error omits the
// password. Other code must not see such a value, because a log cannot recognize every form of its password.
func CheckPassword(flag, value string) error {
	shown := HideSetting(flag, value)
	switch {
	case placeholder.MatchString(value):
		return fmt.Errorf("--%s=%s: --print-config has replaced a secret with %s; put the secret back", flag, shown, hidden)
	case daemonFlag.MatchString(flag) && shown != value:
		return fmt.Errorf("--%s=%s: the address of a daemon cannot have a password; use host:port", flag, shown)
	case hasMalformedPassword(flag, value):
		return fmt.Errorf("--%s=%s: the password is not in a valid URL; remove it, or use a scheme and percent-encode special characters", flag, shown)
	}
	return nil
}

// HideSetting returns the value of a server's flag without its secrets. The start of a malformed password is unknown, so
// everything before the last "@" is hidden then.
func HideSetting(flag, value string) string {
	switch {
	case value != "" && slices.Contains([]string{"discovery", "discovery-password", "discovery-token", "discovery-user"}, flag):
		return "(hidden)"
	case hasMalformedPassword(flag, value):
		return hidden + value[strings.LastIndexByte(value, '@'):]
	case flag == "nats":
		return credentials.ReplaceAllString(HidePasswords(value), "${1}"+hidden+"@")
	}
	elements := strings.Split(value, ",")
	for i, element := range elements {
		elements[i] = HidePasswords(element)
	}
	return strings.Join(elements, ",")
}

// HideArguments returns a copy of a server's command line without its secrets.
func HideArguments(args []string) []string {
	shown := slices.Clone(args)
	for i := 1; i < len(args); i++ {
		flag, value, joined := strings.Cut(args[i], "=")
		if joined && strings.HasPrefix(flag, "-") {
			shown[i] = flag + "=" + HideSetting(strings.TrimLeft(flag, "-"), value)
		}
		shown[i] = HideSetting(strings.TrimLeft(args[i-1], "-"), shown[i])
	}
	return shown
}

// HidePasswords replaces every URL's password and every PEM key in a text, such as a log record or an error message.
func HidePasswords(text string) string {
	if strings.Contains(text, "PRIVATE KEY") {
		text = privateKey.ReplaceAllString(text, "PRIVATE KEY "+hidden)
	}
	if !strings.Contains(text, "@") {
		return text
	}
	return urlPassword.ReplaceAllString(text, "${1}"+hidden+"@")
}

// HidePassword replaces the password of one URL. Unlike url.URL.Redacted, it accepts a malformed URL, such as one
// without a scheme or with a password that is not escaped.
func HidePassword(url string) string {
	at := strings.LastIndexByte(url, '@')
	if at < 0 {
		return url
	}
	colon := strings.IndexByte(url[:at], ':')
	if colon >= 0 && strings.HasPrefix(url[colon:], "://") {
		schemeEnd := colon + len("://")
		if colon = strings.IndexByte(url[schemeEnd:at], ':'); colon >= 0 {
			colon += schemeEnd
		}
	}
	if colon < 0 {
		return url
	}
	return url[:colon+1] + hidden + url[at:]
}
