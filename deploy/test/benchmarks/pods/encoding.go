package pods

import (
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// message is an encoded protobuf message. Each method appends a field, and may reuse the array as append does.
type message []byte

func text(n protowire.Number, s string) message { return message(nil).text(n, s) }
func number(n protowire.Number, v int) message  { return message(nil).number(n, v) }
func sub(n protowire.Number, s message) message { return message(nil).sub(n, s) }

func (m message) text(n protowire.Number, s string) message {
	return protowire.AppendString(protowire.AppendTag(m, n, protowire.BytesType), s)
}

func (m message) number(n protowire.Number, v int) message {
	return protowire.AppendVarint(protowire.AppendTag(m, n, protowire.VarintType), uint64(v))
}

func (m message) sub(n protowire.Number, s message) message {
	return protowire.AppendBytes(protowire.AppendTag(m, n, protowire.BytesType), s)
}

func (m message) pair(n protowire.Number, key, value string) message {
	return m.sub(n, text(1, key).text(2, value))
}

func (m message) time(n protowire.Number, seconds int) message {
	return m.sub(n, number(1, seconds).number(2, 0))
}

// field returns a field with children in FieldsV1, the JSON format of managed fields.
func field(name string, children ...string) string { return `"f:` + name + `":` + fieldSet(children) }

// item returns a list element in FieldsV1.
func item(key, value string, children ...string) string {
	return `"k:{\"` + key + `\":\"` + value + `\"}":` + fieldSet(children)
}

// leaves returns fields without children in FieldsV1. Spaces separate the names.
func leaves(names string) string {
	return `"f:` + strings.ReplaceAll(names, " ", `":{},"f:`) + `":{}`
}

func fieldSet(children []string) string {
	if len(children) == 0 {
		return "{}"
	}
	return `{".":{},` + strings.Join(children, ",") + "}"
}
