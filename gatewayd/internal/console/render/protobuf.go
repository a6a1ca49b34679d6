package render

import (
	"bytes"
	"fmt"
	"strings"
	"unicode"

	"google.golang.org/protobuf/encoding/protowire"
)

// kubernetesMagic precedes the runtime.Unknown message in which Kubernetes stores a built-in object.
const kubernetesMagic = "k8s\x00"

// Field numbers in k8s.io/apimachinery.
const (
	unknownTypeMeta, unknownRaw     = 1, 2
	typeAPIVersion, typeKind        = 1, 2
	objectMetadata                  = 1
	metadataName, metadataNamespace = 1, 3
)

type field struct {
	number   protowire.Number
	wireType protowire.Type
	data     []byte // without a length prefix
}

type message []field

// parseMessage returns nil unless b is a protobuf message with at most nodesMax fields.
func parseMessage(b []byte) (m message) {
	for len(b) > 0 {
		number, wireType, length := protowire.ConsumeField(b)
		if length < 0 || len(m) == nodesMax {
			return nil
		}
		_, _, tagLength := protowire.ConsumeTag(b)
		data := b[tagLength:length]
		if wireType == protowire.BytesType {
			data, _ = protowire.ConsumeBytes(data)
		}
		m, b = append(m, field{number, wireType, data}), b[length:]
	}
	return m
}

func (m message) get(number protowire.Number) []byte {
	for _, f := range m {
		if f.number == number {
			return f.data
		}
	}
	return nil
}

// addProtobuf identifies a Kubernetes object, and lists its fields by number because the schema is unknown.
func (r *Result) addProtobuf(envelope []byte) {
	unknown := parseMessage(envelope)
	typeMeta, object := parseMessage(unknown.get(unknownTypeMeta)), parseMessage(unknown.get(unknownRaw))
	if typeMeta == nil || object == nil {
		return
	}
	metadata := parseMessage(object.get(objectMetadata))
	r.Kubernetes = Object{
		APIVersion: string(typeMeta.get(typeAPIVersion)), Kind: string(typeMeta.get(typeKind)),
		Namespace: string(metadata.get(metadataNamespace)), Name: string(metadata.get(metadataName)),
	}
	var text bytes.Buffer
	object.write(&text, 0)
	r.Renderings = append(r.Renderings, newRendering("Protobuf", text.Bytes()))
}

func (m message) write(out *bytes.Buffer, depth int) {
	indent := strings.Repeat("  ", depth)
	for _, f := range m {
		if out.Len() > textMax {
			return
		}
		fmt.Fprintf(out, "%s%d:", indent, f.number)
		if f.wireType == protowire.VarintType {
			n, _ := protowire.ConsumeVarint(f.data)
			fmt.Fprintf(out, " %d\n", int64(n))
		} else if nested := f.nested(); nested != nil && depth < depthMax {
			out.WriteByte('\n')
			nested.write(out, depth+1)
		} else {
			fmt.Fprintf(out, " %q\n", f.data)
		}
	}
}

// nested returns the field as a message, or nil. Many strings also parse as messages, so printable data counts as a string.
func (f field) nested() message {
	if f.wireType != protowire.BytesType || isText(f.data) && !bytes.ContainsFunc(f.data, unicode.IsControl) {
		return nil
	}
	return parseMessage(f.data)
}
