package keyfile

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

const yamlForm = `write each line as "KEY: VALUE", and put single quotes around a key or value with special characters`

// parseYAML reads the nodes of a YAML map. Decoding them into Go values would turn 007 into 7.
func parseYAML(text []byte) (file File, err error) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			return file, nil
		}
		if err != nil {
			return file, fmt.Errorf("%s; %s", strings.TrimPrefix(err.Error(), "yaml: "), yamlForm)
		}
		root := document.Content[0]
		if root.Kind != yaml.MappingNode && (root.Kind != yaml.ScalarNode || root.Value != "") {
			return file, fmt.Errorf("line %d: this is no map of keys to values; %s", root.Line, yamlForm)
		}
		for pair := range slices.Chunk(root.Content, 2) {
			e, err := yamlEntry(pair[0], pair[1])
			if err != nil {
				return file, err
			}
			file.Entries = append(file.Entries, e)
		}
	}
}

func yamlEntry(key, value *yaml.Node) (e Entry, err error) {
	e.line = key.Line
	e.Key, err = yamlText(key)
	if err != nil {
		return e, fmt.Errorf("line %d: the key is %w", e.line, err)
	}
	e.Value, err = yamlText(value)
	comment := key.LineComment + value.LineComment
	if err == nil && e.Value == "" && value.Style == 0 && len(comment) > 1 && comment[1] != ' ' { // such as a color
		err = errors.New("a comment, because it begins with #; put single quotes around it")
	}
	if err != nil {
		return e, e.errorf("has a value that is %v", err)
	}
	return e, nil
}

// yamlText returns the text of a node as it was typed. It refuses the syntax that would drop a part of that text.
func yamlText(n *yaml.Node) (string, error) {
	tagged := n.Style&yaml.TaggedStyle != 0
	switch {
	case n.Kind == yaml.MappingNode:
		return "", errors.New(`a nested map; write full keys such as "/app/name: value", or store the text: put it in single quotes, or indent it below "KEY: |"`)
	case n.Kind == yaml.SequenceNode:
		return "", errors.New(`a list; to store the text, put it in single quotes, or indent it below "KEY: |"`)
	case n.Kind == yaml.AliasNode, n.Anchor != "", tagged && n.Tag != "!!binary" && n.Tag != "!!str":
		return "", errors.New("a YAML anchor, alias or tag, because it begins with &, * or !; put single quotes around it")
	case tagged && n.Tag == "!!binary":
		data, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(n.Value), ""))
		if err != nil {
			return "", fmt.Errorf("marked as !!binary: %w", err)
		}
		return string(data), nil
	}
	return n.Value, nil
}
