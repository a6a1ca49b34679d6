package render

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"

	"go.yaml.in/yaml/v3"
)

// ambiguous matches strings that YAML 1.1 parsers, such as kubectl's, may read as another type. The encoder does not
// quote all of them in a yaml.Node.
var ambiguous = regexp.MustCompile(`^(?i:y|n|yes|no|on|off|<<|[-+]?\d[\d_.]*(e[-+]?\d+|:[\d:.]+))$`)

// cutBuffer refuses writes once it exceeds textMax. Indentation can make YAML 30 times as long as its JSON.
type cutBuffer []byte

func (b *cutBuffer) Write(p []byte) (int, error) {
	if len(*b) > textMax {
		return 0, bytes.ErrTooLarge
	}
	*b = append(*b, p...)
	return len(p), nil
}

// addJSON renders a JSON object or array as JSON and as YAML, and reports whether the value is valid JSON.
// Both renderings keep the digits of numbers and the order of fields.
func (r *Result) addJSON(value []byte) bool {
	if !json.Valid(value) {
		return false
	}
	parser := jsonParser{Decoder: json.NewDecoder(bytes.NewReader(value))}
	parser.UseNumber()
	root := parser.node(0)
	if root == nil || root.Kind == yaml.ScalarNode {
		return true
	}
	r.Kubernetes = identify(root)
	var asJSON bytes.Buffer
	if json.Indent(&asJSON, value, "", "  ") == nil {
		r.Renderings = append(r.Renderings, newRendering("JSON", asJSON.Bytes()))
	}
	var asYAML cutBuffer
	encoder := yaml.NewEncoder(&asYAML)
	encoder.SetIndent(2)
	if encoder.Encode(root) == nil && encoder.Close() == nil || len(asYAML) > textMax {
		r.Renderings = append(r.Renderings, newRendering("YAML", asYAML))
	}
	return true
}

// jsonParser converts JSON to YAML nodes. The YAML parser cannot, because it refuses some of JSON's escapes.
type jsonParser struct {
	*json.Decoder
	nodes int
}

// node parses the next element. It returns nil beyond depthMax or nodesMax.
func (p *jsonParser) node(depth int) *yaml.Node {
	token, err := p.Token()
	if p.nodes++; err != nil || depth > depthMax || p.nodes > nodesMax {
		return nil
	}
	switch token := token.(type) {
	case json.Delim:
		if token == '{' {
			return p.collection(yaml.MappingNode, depth)
		}
		return p.collection(yaml.SequenceNode, depth)
	case string:
		if ambiguous.MatchString(token) {
			return &yaml.Node{Kind: yaml.ScalarNode, Style: yaml.DoubleQuotedStyle, Value: token}
		}
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: token}
	case nil:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: "null"}
	default:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(token)}
	}
}

func (p *jsonParser) collection(kind yaml.Kind, depth int) *yaml.Node {
	parent := &yaml.Node{Kind: kind}
	for p.More() {
		child := p.node(depth + 1)
		if child == nil {
			return nil
		}
		parent.Content = append(parent.Content, child)
	}
	_, _ = p.Token() // the closing delimiter of valid JSON
	return parent
}

// addYAML recognizes a YAML mapping or sequence, and keeps its layout and comments. Aliases are not expanded.
func (r *Result) addYAML(value []byte) {
	// The parser copies the prefix of a %TAG directive into each tagged node, which can take gigabytes.
	if len(value) > textMax || bytes.Contains(value, []byte("%TAG")) {
		return
	}
	var document yaml.Node
	if yaml.Unmarshal(value, &document) != nil || len(document.Content) == 0 {
		return
	}
	if root := document.Content[0]; len(root.Content) > 0 {
		r.Kubernetes = identify(root)
		r.Renderings = append(r.Renderings, newRendering("YAML", value))
	}
}

// identify returns the zero Object unless the document has an API version and a kind.
func identify(root *yaml.Node) Object {
	metadata := child(root, "metadata")
	o := Object{child(root, "apiVersion").Value, child(root, "kind").Value, child(metadata, "namespace").Value, child(metadata, "name").Value}
	if o.APIVersion == "" || o.Kind == "" {
		return Object{}
	}
	return o
}

// child returns a field of a mapping, or an empty node.
func child(parent *yaml.Node, name string) *yaml.Node {
	for i := 0; parent.Kind == yaml.MappingNode && i+1 < len(parent.Content); i += 2 {
		if parent.Content[i].Value == name {
			return parent.Content[i+1]
		}
	}
	return &yaml.Node{}
}
