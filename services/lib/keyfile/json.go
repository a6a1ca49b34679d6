package keyfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

var errJSONList = errors.New(`the file is a JSON list, but a map of keys to values is required; ` +
	`if it is from "consul kv export" and its values are text, convert it with: jq 'map({(.key): (.value | @base64d)}) | add'`)

// isResponseHeader distinguishes the header in the output of etcdctl from a nested map named "header". A server may omit
// any of its fields.
func isResponseHeader(value []byte) bool {
	var fields map[string]json.Number
	err := json.Unmarshal(value, &fields)
	known := func(name string) bool { return fields[name] != "" }
	return err == nil && (len(fields) == 0 || slices.ContainsFunc([]string{"cluster_id", "member_id", "revision", "raft_term"}, known))
}

// etcdctlOutput has every field in the output of "etcdctl get -w json".
type etcdctlOutput struct {
	Header json.RawMessage
	Kvs    []etcdctlKey
	More   bool
	Count  json.Number
}

type etcdctlKey struct {
	Key, Value     []byte // etcdctl omits an empty value
	Lease, Version json.Number
	CreateRevision json.Number `json:"create_revision"`
	ModRevision    json.Number `json:"mod_revision"`
}

// parseJSON reads a JSON object one member at a time, because a Go map would hide a repeated key. A number, true,
// false and null keep their spelling.
func parseJSON(text []byte, bytesMax int) (file File, err error) {
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage))); ok {
		return file, fmt.Errorf("line %d: invalid JSON: %w", 1+bytes.Count(text[:syntax.Offset], []byte("\n")), syntax)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	_, _ = decoder.Token() // the brace; the text is valid, so the decoder cannot fail
	for line, counted := 1, int64(0); decoder.More(); {
		start := decoder.InputOffset()
		key, _ := decoder.Token()
		line += bytes.Count(text[counted:decoder.InputOffset()], []byte("\n"))
		counted = decoder.InputOffset()
		var value json.RawMessage
		_ = decoder.Decode(&value)
		e := Entry{Key: key.(string), line: line}
		switch {
		case value[0] == '"':
			_ = json.Unmarshal(value, &e.Value)
		case e.Key == "header" && value[0] == '{' && isResponseHeader(value), e.Key == "kvs" && value[0] == '[':
			return parseEtcdctl(text, bytesMax)
		case value[0] == '{' || value[0] == '[':
			return file, e.errorf(`has a value that is a nested map or a list; write full keys such as "/app/name", or write the value as a string`)
		default:
			e.Value = string(value)
		}
		if hasLoneSurrogate(text[start:decoder.InputOffset()], e) {
			return file, e.errorf(`has an escape sequence that is not a character, such as \udc80; for bytes that are not UTF-8, use YAML and !!binary`)
		}
		file.Entries = append(file.Entries, e)
		if len(text)+keyBytes*len(file.Entries) > bytesMax {
			return file, tooLarge(bytesMax)
		}
	}
	return file, nil
}

// hasLoneSurrogate reports whether decoding a member has put U+FFFD in the place of an invalid escape sequence.
func hasLoneSurrogate(member []byte, e Entry) bool {
	decoded := strings.Count(e.Key+e.Value, "\ufffd")
	return decoded > 0 && decoded > bytes.Count(member, []byte("\ufffd"))+bytes.Count(bytes.ToLower(member), []byte(`\ufffd`))
}

// parseEtcdctl reads the output of "etcdctl get", without the keys that have a lease. It refuses the output of other
// commands, and output that lacks keys or values.
func parseEtcdctl(text []byte, bytesMax int) (file File, err error) {
	if len(text)+keyBytes*bytes.Count(text, []byte("{")) > bytesMax { // each key is an object, and Base64 has no braces
		return file, tooLarge(bytesMax)
	}
	var output etcdctlOutput
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	err = decoder.Decode(&output)
	if err != nil {
		return file, fmt.Errorf(`the file is not the output of "etcdctl get -w json": %w`, err)
	}
	if count, _ := output.Count.Int64(); count > int64(len(output.Kvs)) { // etcdctl omits a count of 0
		return file, fmt.Errorf(`the file has only %d of %d keys; repeat "etcdctl get" without a limit, or remove "count" from the file`, len(output.Kvs), count)
	}
	if len(output.Kvs) > 0 && !slices.ContainsFunc(output.Kvs, func(kv etcdctlKey) bool { return kv.Value != nil }) {
		return file, errors.New(`the file has no values; repeat "etcdctl get" without --keys-only, or use "quartet keys export" if all values are empty`)
	}
	for _, kv := range output.Kvs {
		if kv.Lease != "" && kv.Lease != "0" {
			file.Leased++
			continue
		}
		file.Entries = append(file.Entries, Entry{Key: string(kv.Key), Value: string(kv.Value)})
	}
	return file, nil
}
