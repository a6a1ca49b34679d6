package settings

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

// Entry is one value of a file.
type Entry struct {
	// Key is the way to the value: its name, behind those of what it stands
	// under, joined by dots.
	Key string
	// Values has one, or those of a list.
	Values []string
	Line   int
	// Null is set for a key without a value. Values then holds one empty string.
	Null bool
	// Nested is set for a list that holds lists or mappings, which Values omits.
	Nested bool
}

// Read reads a file in YAML. Values are as they were written.
func Read(path string) ([]Entry, error) {
	entries, ignored, err := read(path, func(*yaml.Node) []string { return nil })
	if len(ignored) > 0 {
		return nil, fmt.Errorf("%s: %s", path, ignored[0])
	}
	if i := slices.IndexFunc(entries, func(e Entry) bool { return e.Nested }); i >= 0 {
		return nil, fmt.Errorf("%s: line %d: %s: list items must be plain values, written as on the command line", path, entries[i].Line, entries[i].Key)
	}
	return entries, err
}

// ReadWithWarnings is like Read, but accepts what etcd's decoder accepts: the last of repeated keys counts, and a list
// may hold more than plain values. It returns a warning for each part of the file that it has skipped.
func ReadWithWarnings(path string) ([]Entry, []string, error) { return read(path, dropRepeatedKeys) }

// read returns the entries of a file's first document, and warnings about the rest. prepare may remove keys.
func read(path string, prepare func(*yaml.Node) (warnings []string)) ([]Entry, []string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, nil, err
	}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	var doc, second yaml.Node
	if err := decoder.Decode(&doc); errors.Is(err, io.EOF) {
		return nil, nil, nil
	} else if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	warnings := prepare(&doc)
	if err := decoder.Decode(&second); !errors.Is(err, io.EOF) && (err != nil || second.Content[0].Tag != "!!null") {
		warnings = append(warnings, `only the first YAML document is read; remove the "---" that ends it`)
	}
	// Decoding finds the errors that parsing does not, such as repeated keys and cyclic aliases.
	if err := doc.Decode(&map[string]any{}); err != nil {
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	return flatten(nil, "", doc.Content[0]), warnings, nil
}

// dropRepeatedKeys keeps only the last occurrence of each key in every mapping, and returns a warning for each other.
func dropRepeatedKeys(node *yaml.Node) (warnings []string) {
	for _, child := range node.Content {
		warnings = append(warnings, dropRepeatedKeys(child)...)
	}
	if node.Kind != yaml.MappingNode {
		return warnings
	}
	last := make(map[string]*yaml.Node)
	for pair := range slices.Chunk(node.Content, 2) {
		last[pair[0].Value] = pair[0]
	}
	var kept []*yaml.Node
	for pair := range slices.Chunk(node.Content, 2) {
		if key := pair[0]; last[key.Value] == key {
			kept = append(kept, pair...)
		} else {
			warnings = append(warnings, fmt.Sprintf("key %s in line %d is ignored, because line %d repeats it", key.Value, key.Line, last[key.Value].Line))
		}
	}
	node.Content = kept
	return warnings
}

func resolveAlias(node *yaml.Node) *yaml.Node {
	for node.Kind == yaml.AliasNode {
		node = node.Alias
	}
	return node
}

// flatten appends what node holds. What is merged into a mapping comes before
// the mapping's own, which overrides it.
func flatten(all []Entry, key string, node *yaml.Node) []Entry {
	switch node = resolveAlias(node); node.Kind {
	case yaml.MappingNode:
		for _, merged := range []bool{true, false} {
			for pair := range slices.Chunk(node.Content, 2) {
				name, value := pair[0], pair[1]
				switch {
				case (name.Tag == "!!merge") != merged:
				case merged && value.Kind == yaml.SequenceNode:
					for _, mapping := range slices.Backward(value.Content) { // the first takes precedence
						all = flatten(all, key, mapping)
					}
				case merged:
					all = flatten(all, key, value)
				default:
					all = flatten(all, strings.TrimPrefix(key+"."+name.Value, "."), value)
				}
			}
		}
		return all
	case yaml.SequenceNode:
		e := Entry{Key: key, Line: node.Line}
		for _, item := range node.Content {
			if item = resolveAlias(item); item.Kind == yaml.ScalarNode {
				e.Values = append(e.Values, item.Value)
			} else {
				e.Nested = true
			}
		}
		return append(all, e)
	default:
		if node.Tag == "!!null" {
			return append(all, Entry{Key: key, Values: []string{""}, Line: node.Line, Null: true})
		}
		return append(all, Entry{Key: key, Values: []string{node.Value}, Line: node.Line})
	}
}

// clearedProperty marks a list that a file has set to []. Unlike the value "", that does not keep a gateway from inheriting.
const clearedProperty Property = "cleared"

// Set gives a flag the values of an entry. It refuses several values for a flag that would keep only the last.
func Set(fs *pflag.FlagSet, flag string, values []string) error {
	if len(values) > 1 && !isList(fs.Lookup(flag)) {
		return fmt.Errorf("--%s takes one value, not a list", flag)
	}
	if list, ok := fs.Lookup(flag).Value.(pflag.SliceValue); ok && len(values) == 0 {
		fs.Lookup(flag).Changed = true
		clearedProperty.Mark(fs, flag)
		return list.Replace(nil)
	}
	for _, v := range values {
		if err := fs.Set(flag, v); err != nil {
			return WithoutPassword(err)
		}
	}
	return nil
}
