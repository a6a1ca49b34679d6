package keytext

import (
	"regexp"
	"strings"
)

// Hidden replaces a password, as in url.URL.Redacted.
const Hidden = "xxxxx"

// urlPassword matches a URL from "://" to the "@" after its password. A match ends before a space, a quotation mark
// or the "://" of another URL, so it stays within one element of a list and one field of a log record.
var urlPassword = regexp.MustCompile(`(://[^\s"/:]*:)(?:[^\s":]|:+[^\s"/:])*:*@`)

// privateKey matches a PEM key, which a user may give in place of its path.
var privateKey = regexp.MustCompile(`PRIVATE KEY-----[^"]*?-----END [A-Z ]*PRIVATE KEY`)

// HidePasswords replaces every URL's password and every PEM key in a text, such as a log record or an error message.
func HidePasswords(text string) string {
	if strings.Contains(text, "PRIVATE KEY") {
		text = privateKey.ReplaceAllString(text, "PRIVATE KEY "+Hidden)
	}
	if !strings.Contains(text, "@") {
		return text
	}
	return urlPassword.ReplaceAllString(text, "${1}"+Hidden+"@")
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
	return url[:colon+1] + Hidden + url[at:]
}
