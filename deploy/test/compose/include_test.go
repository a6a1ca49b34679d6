package compose

import (
	"bytes"
	"flag"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
)

var update = flag.Bool("update", false, "write the generated Compose files")

const (
	includeFile   = "deploy/docker/include.yml"
	includeHeader = `# Generated from docker-compose.yml by "go test ./deploy/test/compose -update". Do not edit.
# The names of all services, profiles, networks and volumes begin with "quartet", so an application can include this file.

`
)

// TestIncludeFileIsCurrent generates the file that applications include.
func TestIncludeFileIsCurrent(t *testing.T) {
	source, err := os.ReadFile("../../../docker-compose.yml")
	if err != nil {
		t.Fatal(err)
	}
	var document yaml.Node
	err = yaml.Unmarshal(source, &document)
	if err != nil {
		t.Fatal(err)
	}
	prefixNames(document.Content[0])
	document.HeadComment = ""
	want := bytes.NewBufferString(includeHeader)
	encoder := yaml.NewEncoder(want)
	encoder.SetIndent(2)
	err = encoder.Encode(&document)
	if err != nil {
		t.Fatal(err)
	}
	requireCurrent(t, includeFile, want.Bytes())
}

// requireCurrent compares a generated file with its expected content. With -update, it writes the file first.
func requireCurrent(t *testing.T, path string, want []byte) {
	t.Helper()
	testcache.Disable()
	if *update {
		err := os.WriteFile("../../../"+path, want, 0o644)
		if err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile("../../../" + path)
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s is stale (%v); run go test ./deploy/test/compose -update", path, err)
	}
}

// TestIncludeFileNamesOnlyItsServices looks for plain names, which would reach an application's service or nothing.
// It does not use the generator's patterns.
func TestIncludeFileNamesOnlyItsServices(t *testing.T) {
	plain := readServices(t, "docker-compose.yml")
	delete(plain, "quartet")
	// A host precedes a port or a domain. Without them, it is the whole value of a variable, or a part of a flag's value.
	address, value := regexp.MustCompile(`([\w-]+)(?::\d|\.peers)`), regexp.MustCompile(`(?:=|,|//)([\w-]+)`)
	for name, service := range readServices(t, includeFile) {
		hosts := slices.Clone(service.DependsOn)
		texts := slices.Concat(service.Command, service.Entrypoint, service.Healthcheck.Test)
		for variable, text := range service.Environment {
			texts = append(texts, variable+"="+text)
		}
		for _, text := range texts {
			matches := address.FindAllStringSubmatch(strings.ReplaceAll(text, ":-", "="), -1)
			if !strings.HasPrefix(text, "--name=") { // a store's name is no host
				matches = append(matches, value.FindAllStringSubmatch(strings.ReplaceAll(text, "nats://", "//"), -1)...)
			}
			for _, m := range matches {
				hosts = append(hosts, m[1])
			}
		}
		for _, host := range hosts {
			if _, found := plain[host]; found {
				t.Errorf("%s names %s, want %s", name, host, prefixed(host))
			}
		}
	}
}

// prefixNames renames the services, profiles, networks and volumes of a Compose file, and every reference to them. It drops
// Prometheus and Grafana, whose configuration files have the plain names.
func prefixNames(file *yaml.Node) {
	var hosts []string
	for i := 0; i < len(file.Content); i += 2 {
		if file.Content[i].Value != "services" {
			continue
		}
		services := file.Content[i+1]
		pairs := slices.Collect(slices.Chunk(services.Content, 2))
		pairs = slices.DeleteFunc(pairs, func(pair []*yaml.Node) bool { return pair[0].Value == "prometheus" || pair[0].Value == "grafana" })
		services.Content = slices.Concat(pairs...)
		for _, pair := range pairs {
			hosts = append(hosts, pair[0].Value)
		}
	}
	names := strings.Join(hosts, "|")
	renamer{
		address: regexp.MustCompile(`(^|[=,/-])(` + names + `)(:\d|\.peers)`),
		host:    regexp.MustCompile(`\b(` + names + `)\b`),
	}.visit(file, "")
}

// renamer holds the patterns of a service's name in an address, and in a list of hosts.
type renamer struct{ address, host *regexp.Regexp }

// visit renames what a node refers to. key is the key whose value contains the node.
func (r renamer) visit(node *yaml.Node, key string) {
	isName := slices.Contains([]string{"services", "profiles", "networks", "volumes", "depends_on", "aliases"}, key)
	switch {
	case node.Kind == yaml.MappingNode:
		for pair := range slices.Chunk(node.Content, 2) {
			r.visit(pair[1], pair[0].Value)
			if isName {
				pair[0].Value = prefixed(pair[0].Value)
			}
			if pair[0].Value == "<<" {
				pair[0].Tag = "" // the encoder would print the tag
			}
		}
	case node.Kind == yaml.SequenceNode:
		for _, item := range node.Content {
			r.visit(item, key)
		}
		extendCheck(node)
	case node.Kind == yaml.AliasNode:
	case node.Value == ".:/clone:ro":
		node.Value = "../..:/clone:ro"
	case strings.Contains(node.Value, "./compose-backups"):
		node.Value = strings.Replace(node.Value, "./", "../../quartet-", 1)
	case isName && strings.HasPrefix(node.Value, "${"):
		variable, name, _ := strings.Cut(node.Value, ":-")
		node.Value = variable + ":-" + prefixed(name)
	case isName:
		node.Value = prefixed(node.Value)
	case node.Tag == "!!null" && node.Value == "":
		node.Kind, node.Tag = yaml.MappingNode, "!!map" // the encoder would print an empty string
	case key == "context":
		node.Value = "../.."
	case strings.HasPrefix(node.Value, "--hosts="):
		node.Value = r.host.ReplaceAllStringFunc(node.Value, prefixed)
	default:
		node.Value = r.address.ReplaceAllStringFunc(node.Value, func(match string) string {
			parts := r.address.FindStringSubmatch(match)
			return parts[1] + prefixed(parts[2]) + parts[3]
		})
	}
}

// extendCheck lets the check read the application's .env too, whose variables Compose also uses for an included file.
// Compose does not reveal that file's directory, so the check reads the clone's parent and the working directory.
func extendCheck(list *yaml.Node) {
	additions := map[string]string{
		"../..:/clone:ro": "../../..:/parent:ro ${PWD:-../../..}:/application:ro",
		"--dirs=/clone":   "--dirs=/parent,/application",
		"check-env":       "--prefix=quartet-",
	}
	for _, item := range list.Content {
		for addition := range strings.FieldsSeq(additions[item.Value]) {
			list.Content = append(list.Content, &yaml.Node{Kind: yaml.ScalarNode, Style: yaml.DoubleQuotedStyle, Value: addition})
		}
	}
}

func prefixed(name string) string {
	if name == "default" || strings.HasPrefix(name, "quartet") {
		return name
	}
	return "quartet-" + name
}
