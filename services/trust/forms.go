package trust

import (
	"bytes"
	"cmp"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
)

// The object identifiers with which an encrypted key, and a PKCS#7 or PKCS#12 container, begin.
const (
	oidEncrypted = "\x2a\x86\x48\x86\xf7\x0d\x01\x05"
	oidContainer = "\x2a\x86\x48\x86\xf7\x0d\x01\x07"
	headBytes    = 24
	// derTags are the tags of an integer and of an object identifier. Every DER file has one, and no text has.
	derTags = "\x02\x06"
)

var errMalformed = errors.New("the file has a truncated or malformed block")

// toASCII removes byte order marks and the zero bytes of UTF-16, also in the middle of concatenated files.
var toASCII = strings.NewReplacer("\ufeff", "", "\xff\xfe", "", "\xfe\xff", "", "\x00", "", "\r\n", "\n", "\r", "\n")

// decode returns the intact blocks of a PEM or DER file. A DER value gets the type derType. The error explains why
// the file, or a part of it, is unusable. It never quotes the content.
func decode(content []byte, derType string) (blocks []*pem.Block, err error) {
	for {
		var value asn1.RawValue
		rest, err := asn1.Unmarshal(content, &value)
		if err != nil || value.Tag != asn1.TagSequence || !bytes.ContainsAny(value.Bytes, derTags) {
			break
		}
		blocks = append(blocks, &pem.Block{Type: derType, Bytes: value.FullBytes})
		content = bytes.TrimLeft(rest, "\r\n")
	}
	var text []byte
	for line := range strings.Lines(strings.ReplaceAll(toASCII.Replace(string(content)), "----------BEGIN", "-----\n-----BEGIN")) {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' {
			text = fmt.Appendln(text, line)
		}
	}
	// pem.Decode skips a malformed block silently, so the blocks are counted.
	want := len(blocks) + max(bytes.Count(text, []byte("--BEGIN ")), bytes.Count(text, []byte("--END ")))
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		blocks = append(blocks, block)
	}
	switch {
	case len(blocks) < want || bytes.ContainsAny(text, derTags):
		err = errMalformed
	case len(blocks) == 0:
		err = errors.New("the file is empty, or is neither PEM nor DER")
	}
	for _, block := range blocks {
		err = cmp.Or(err, checkForm(block))
	}
	return blocks, err
}

// checkForm explains why Go cannot read a block.
func checkForm(block *pem.Block) error {
	head := string(block.Bytes[:min(len(block.Bytes), headBytes)])
	rest, err := asn1.Unmarshal(block.Bytes, new(asn1.RawValue))
	switch {
	case strings.Contains(block.Type+block.Headers["Proc-Type"], "ENCRYPTED") || strings.Contains(head, oidEncrypted):
		return errors.New("the key is encrypted; decrypt it with `openssl pkey`")
	case strings.Contains(head, oidContainer):
		return errors.New("the file is a PKCS#12 or PKCS#7 container; extract PEM files with `openssl pkcs12` or `openssl pkcs7`")
	case err != nil:
		return errMalformed
	case block.Type == "TRUSTED CERTIFICATE" && len(rest) > 0:
		return errors.New("a TRUSTED CERTIFICATE has trust settings that only OpenSSL enforces; remove them with `openssl x509`")
	}
	return nil
}

// PEM returns the intact blocks of a PEM or DER file in the form that Go's parsers accept. A DER value gets the type
// derType. The error explains why the file, or a part of it, is unusable.
func PEM(content []byte, derType string) (text []byte, err error) {
	blocks, err := decode(content, derType)
	for _, block := range blocks {
		if block.Type != "EC PARAMETERS" && checkForm(block) == nil { // `openssl ecparam` writes parameters before the key
			block.Type = strings.TrimPrefix(block.Type, "TRUSTED ")
			text = append(text, pem.EncodeToMemory(block)...)
		}
	}
	return text, err
}
