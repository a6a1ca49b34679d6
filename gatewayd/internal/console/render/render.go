// Package render formats a value for the console as JSON, YAML, protobuf fields, text and hex, and recognizes
// Kubernetes objects. The results may contain control characters, which the page makes visible.
package render

import (
	"bytes"
	"encoding/hex"
	"strings"
	"unicode/utf8"
)

const (
	// textMax is the length in bytes at which a rendering is cut.
	textMax = 256 << 10
	// hexMax is the number of bytes in a hex dump.
	hexMax = 32 << 10
	// parsedMax is the size of the largest value that is parsed.
	parsedMax = 2 << 20
	// depthMax and nodesMax limit the nesting and the elements of a parsed value. Both multiply its size in memory.
	depthMax = 48
	nodesMax = 50_000
)

// Rendering is a value in one format.
type Rendering struct {
	Format string
	Text   string
	// Cut is true if Text shows only the start of the value.
	Cut bool
}

// Object identifies a Kubernetes object.
type Object struct{ APIVersion, Kind, Namespace, Name string }

// Result describes a value.
type Result struct {
	// Renderings has the most readable format first.
	Renderings []Rendering
	Kubernetes Object `json:",omitzero"`
}

// Value renders a value in every format that applies.
func Value(value []byte) Result {
	var r Result
	if len(value) <= parsedMax {
		r.addStructured(value)
	}
	dump := Rendering{"Hex", hex.Dump(value[:min(len(value), hexMax)]), len(value) > hexMax}
	if isText(value) {
		r.Renderings = append(r.Renderings, newRendering("Text", value), dump)
	} else {
		r.Renderings = append(r.Renderings, dump, newRendering("Text", value))
	}
	return r
}

func (r *Result) addStructured(value []byte) {
	if envelope, ok := bytes.CutPrefix(value, []byte(kubernetesMagic)); ok {
		r.addProtobuf(envelope)
	} else if isText(value) && !r.addJSON(value) {
		r.addYAML(value)
	}
}

func newRendering(format string, text []byte) Rendering {
	return Rendering{format, strings.ToValidUTF8(string(text[:min(len(text), textMax)]), "\ufffd"), len(text) > textMax}
}

func isText(b []byte) bool { return utf8.Valid(b) && bytes.IndexByte(b, 0) < 0 }
