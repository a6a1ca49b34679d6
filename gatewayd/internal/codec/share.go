package codec

import (
	"bytes"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	// SharedBytesMin is the size from which the keys and values of a Request point into its encoding.
	SharedBytesMin = 16 << 10
	// sharedFieldBytesMin is the size below which a field keeps its copy.
	sharedFieldBytesMin = 256
)

// share replaces the long bytes fields of m with the same bytes in raw, from which m was decoded. The protobuf decoder
// copies them, so a request that waits would hold each value twice.
func share(m protoreflect.Message, raw []byte) {
	var seen map[protowire.Number]int // elements of each repeated field
	for len(raw) > 0 {
		number, kind, n := protowire.ConsumeField(raw)
		if n < 0 {
			return
		}
		_, _, tag := protowire.ConsumeTag(raw)
		content, _ := protowire.ConsumeBytes(raw[tag:n])
		raw = raw[n:]
		field := m.Descriptor().Fields().ByNumber(number)
		if field == nil || kind != protowire.BytesType {
			continue
		}
		index := 0
		if field.IsList() {
			if seen == nil {
				seen = map[protowire.Number]int{}
			}
			index = seen[number]
			seen[number]++
		}
		if len(content) >= sharedFieldBytesMin && m.Has(field) {
			shareField(m, field, index, content)
		}
	}
}

// shareField is share for one occurrence of a field. A later occurrence may have replaced it, so only equal bytes are shared.
func shareField(m protoreflect.Message, field protoreflect.FieldDescriptor, index int, content []byte) {
	switch value := m.Get(field); {
	case field.Kind() == protoreflect.BytesKind && !field.IsList():
		if bytes.Equal(value.Bytes(), content) {
			m.Set(field, protoreflect.ValueOfBytes(content[:len(content):len(content)]))
		}
	case field.Kind() != protoreflect.MessageKind || field.IsMap():
	case !field.IsList():
		share(value.Message(), content)
	case index < value.List().Len():
		share(value.List().Get(index).Message(), content)
	}
}
