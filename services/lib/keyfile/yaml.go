package keyfile

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"sort"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

const yamlForm = `write each line as "KEY: VALUE"; put single quotes around text with special characters, and double each ' in it`

// errorDetails matches the library's line number, which is often that of the enclosing map, and a quoted value.
var errorDetails = regexp.MustCompile(`^yaml: (line \d+: )?| '.*' referenced$`)

// clearComment matches "# note" and "## note", but not "#ccc" or a lone "#", which may belong to the value before them.
var clearComment = regexp.MustCompile(`^#+[ \t]+\S`)

// lineBreaks replaces the other characters that the library counts as line breaks.
var lineBreaks = strings.NewReplacer("\u0085", "\n", "\u2028", "\n", "\u2029", "\n")

// parseYAML reads the nodes of a YAML map. Decoding them into Go values would turn 007 into 7.
func parseYAML(text []byte, bytesMax int) (file File, err error) {
	if Size(text) > bytesMax {
		return file, tooLarge(bytesMax)
	}
	roots, problem := decode(text)
	if problem != "" {
		return file, locate(text, problem)
	}
	lines := strings.Split(lineBreaks.Replace(string(text)), "\n")
	for _, root := range roots {
		isMap := root.Kind == yaml.MappingNode && root.Style&yaml.FlowStyle == 0
		if !isMap && (root.Value != "" || len(root.Content) > 0) || root.Anchor != "" || root.Style&yaml.TaggedStyle != 0 {
			return file, fmt.Errorf("line %d: expected a map; %s", root.Line, yamlForm)
		}
		for pair := range slices.Chunk(root.Content, 2) {
			restoreBareTag(pair[0], lines)
			restoreBareTag(pair[1], lines)
			e, err := yamlEntry(pair[0], pair[1], pair[0].Column > root.Column)
			if err != nil {
				return file, err
			}
			if losesNextLine(pair[0], pair[1], lines) {
				return file, e.errorf(`has an indented line below it that YAML would drop as a comment; put "|" after the colon, or write a comment as "# text"`)
			}
			file.Entries = append(file.Entries, e)
		}
	}
	return file, nil
}

// losesNextLine reports whether an empty value is followed by an indented line such as "#ccc", which was meant as the value.
func losesNextLine(key, value *yaml.Node, lines []string) bool {
	if value.Style != 0 || value.Value != "" || key.Line >= len(lines) {
		return false
	}
	next := lines[key.Line]
	text := strings.TrimLeft(next, " \t")
	return len(next)-len(text) >= key.Column && strings.HasPrefix(text, "#") && !clearComment.MatchString(text)
}

// restoreBareTag marks a node that begins with the tag "!". The library removes that tag without a trace.
func restoreBareTag(n *yaml.Node, lines []string) {
	if n.Style&yaml.TaggedStyle != 0 || n.Line > len(lines) {
		return
	}
	rest := lines[n.Line-1]
	for range n.Column - 1 {
		_, size := utf8.DecodeRuneInString(rest)
		rest = rest[size:]
	}
	if strings.HasPrefix(rest, "!") {
		n.Tag = "!"
		n.Style |= yaml.TaggedStyle
	}
}

// decode returns the root of each document, or a description of the first syntax error.
func decode(text []byte) (roots []*yaml.Node, problem string) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			return roots, ""
		}
		if err != nil {
			return nil, errorDetails.ReplaceAllString(err.Error(), "")
		}
		roots = append(roots, document.Content[0])
	}
}

// locate adds to a problem the line with which the text begins to have it.
func locate(text []byte, problem string) error {
	ends := []int{0}
	for line := range bytes.Lines(text) {
		ends = append(ends, ends[len(ends)-1]+len(line))
	}
	line := sort.Search(len(ends), func(lines int) bool {
		_, found := decode(text[:ends[lines]])
		return found == problem
	})
	return fmt.Errorf("line %d: %s; %s", line, problem, yamlForm)
}

// yamlEntry returns a key and its value. It refuses valid YAML that most likely has lost a part of the intended value.
// explicit is true for a key after "?", whose value is always on a later line.
func yamlEntry(key, value *yaml.Node, explicit bool) (e Entry, err error) {
	e.line = key.Line
	e.Key, err = yamlText(key)
	if err != nil {
		return e, fmt.Errorf("line %d: the key is %w", e.line, err)
	}
	e.Value, err = yamlText(value)
	comment := key.LineComment + value.LineComment
	plain := value.Style&^yaml.TaggedStyle == 0 && value.Tag != "!!binary"
	switch {
	case err != nil:
		return e, e.errorf("has a value that is %v", err)
	case plain && comment != "" && !clearComment.MatchString(comment):
		return e, e.errorf(`has a value that YAML would end at "#"; put single quotes around the value, or write a comment as "# text"`)
	case plain && !explicit && value.Line > key.Line && strings.Contains(e.Value, " "):
		return e, e.errorf(`has text on later lines, which YAML would join; put "|" after the colon to keep the lines`)
	case e.Value == "" && value.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0:
		return e, e.errorf(`has a value that is an empty block; indent the lines below it, or put single quotes around a value that begins with | or >`)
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
