package cli

import (
	"errors"
	"fmt"
	"strings"

	"filippo.io/age"

	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

const (
	privateKeyPrefix  = "AGE-SECRET-KEY-"
	identityFileUsage = "file with the age private keys that decrypt the backup"
)

// readKeyFile returns the text of a key file without spaces around its lines.
func readKeyFile(path string) (string, error) {
	if strings.Contains(strings.ToUpper(path), privateKeyPrefix) {
		return "", errors.New("the value is a private key, which must stay in its file")
	}
	file, err := settings.ReadSecret(path)
	if err != nil {
		return "", fmt.Errorf("read %s: %w", path, err)
	}
	var text strings.Builder
	for line := range strings.Lines(file.Text) {
		fmt.Fprintln(&text, strings.TrimSpace(line))
	}
	return text.String(), nil
}

// loadRecipients parses the values of --encrypt-to. Each is a public key or a file of public keys.
func loadRecipients(values []string) (backup.Recipients, error) {
	var all []age.Recipient
	for _, value := range values {
		//lint:ignore SA1019 Existing backups have X25519 keys.
		keys, err := age.ParseRecipients(strings.NewReader(value))
		if err != nil {
			text, err := readKeyFile(value)
			if err != nil {
				return backup.Recipients{}, fmt.Errorf("give an age public key (age1...) or a file of such keys: %w", err)
			}
			// The parser's error quotes the line, which may be a private key.
			//lint:ignore SA1019 Existing backups have X25519 keys.
			if keys, err = age.ParseRecipients(strings.NewReader(text)); err != nil {
				return backup.Recipients{}, fmt.Errorf(`%s must hold one age public key per line; "age-keygen -y" prints the public key of a private key`, value)
			}
		}
		all = append(all, keys...)
	}
	return backup.NewRecipients(all)
}

// loadIdentities reads the private keys in the file that a flag names. An empty path gives none.
func loadIdentities(flag, path string) (backup.Identities, error) {
	if path == "" {
		return nil, nil
	}
	text, err := readKeyFile(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flag, err)
	}
	identities, err := age.ParseIdentities(strings.NewReader(text))
	if err != nil { // the parser's error can quote a key
		return nil, fmt.Errorf("%s: %s must hold one age private key (%s...) per line, without a passphrase", flag, path, privateKeyPrefix)
	}
	return identities, nil
}
