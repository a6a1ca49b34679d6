package settings

import (
	"io"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

// Row is one setting of a file to write.
type Row struct {
	Key     string // as in Entry
	Flag    *pflag.Flag
	Comment string
	// Unset makes the row a comment, so that the file does not turn a default into a choice.
	Unset bool
}

// Write writes the values of flags in the form of a file, without their secrets. A value that a file cannot set becomes
// a comment that names its flag.
func Write(out io.Writer, rows []Row) error {
	var order []string // a section stands in the place of its first row
	texts := map[string]string{}
	for _, r := range rows {
		head, name, under := strings.Cut(r.Key, ".")
		indent := "  "
		if !under {
			name, indent = head, ""
		}
		if texts[head] == "" {
			order = append(order, head)
			if under {
				texts[head] = head + ":\n"
			}
		}
		text, err := r.format(name, indent)
		if err != nil {
			return err
		}
		texts[head] += text
	}
	var file strings.Builder
	for _, head := range order {
		file.WriteString(texts[head])
	}
	_, err := io.WriteString(out, file.String())
	return err
}

// format returns the lines of a row. A value can have several lines.
func (r Row) format(name, indent string) (string, error) {
	value := node(r.Flag)
	value.LineComment = r.Comment
	opens := OpensToEverySite(r.Flag)
	if opens {
		value.LineComment = "a file cannot set this value; start with " + Advice(r.Flag.Name, Text(r.Flag))
	}
	if r.Unset || opens {
		indent += "# "
	}
	encoded, err := yaml.Marshal(&yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{scalar(name), value}})
	var text strings.Builder
	for line := range strings.Lines(string(encoded)) {
		text.WriteString(indent + line)
	}
	return text.String(), err
}

// node returns a flag's value in YAML, as Set takes it, but without secrets. A list with an unusable password becomes
// one value, because the password may span several items.
func node(f *pflag.Flag) *yaml.Node {
	list, ok := f.Value.(interface{ GetSlice() []string })
	chosenEmpty := f.Changed && Text(f) == "" && !clearedProperty.Of(f)
	if !ok || chosenEmpty || checkPassword(f, Text(f)) != nil {
		return scalar(Hide(f, Text(f)))
	}
	seq := &yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle}
	for _, v := range list.GetSlice() {
		seq.Content = append(seq.Content, scalar(Hide(f, v)))
	}
	return seq
}

func scalar(v string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: v}
	if n.ShortTag() == "!!null" { // such as "" and "null"
		n.Style = yaml.DoubleQuotedStyle
	}
	return n
}
