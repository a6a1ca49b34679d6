package keyfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
)

// etcdctlOutput is the output of "etcdctl get -w json".
type etcdctlOutput struct {
	Kvs []struct {
		Key, Value []byte
		Lease      json.Number
	}
	Count json.Number
}

// parseJSON reads a JSON object one member at a time, because a Go map would hide a repeated key. A number, true,
// false and null keep their spelling.
func parseJSON(text []byte) (file File, err error) {
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage))); ok {
		return file, fmt.Errorf("line %d: invalid JSON: %w", 1+bytes.Count(text[:syntax.Offset], []byte("\n")), syntax)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	_, _ = decoder.Token() // the brace; the text is valid, so the decoder cannot fail
	for line, counted := 1, int64(0); decoder.More(); {
		key, _ := decoder.Token()
		line += bytes.Count(text[counted:decoder.InputOffset()], []byte("\n"))
		counted = decoder.InputOffset()
		var value json.RawMessage
		_ = decoder.Decode(&value)
		e := Entry{Key: key.(string), Value: string(value), line: line}
		switch {
		case value[0] == '"':
			_ = json.Unmarshal(value, &e.Value)
		case e.Key == "header" && bytes.Contains(value, []byte(`"cluster_id"`)):
			return parseEtcdctl(text)
		case value[0] == '{' || value[0] == '[':
			return file, e.errorf(`has a value that is a nested map or a list; write full keys such as "/app/name", or write the value as a string`)
		}
		file.Entries = append(file.Entries, e)
	}
	return file, nil
}

// parseEtcdctl reads the output of etcdctl, without the keys that have a lease.
func parseEtcdctl(text []byte) (file File, err error) {
	var output etcdctlOutput
	err = json.Unmarshal(text, &output)
	if err != nil {
		return file, fmt.Errorf(`the file is not the output of "etcdctl get -w json": %w`, err)
	}
	if count, _ := output.Count.Int64(); count > int64(len(output.Kvs)) { // etcdctl omits a count of 0
		return file, fmt.Errorf(`the file has only %d of %d keys; repeat "etcdctl get" without a limit, or remove "count" from the file`, len(output.Kvs), count)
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
