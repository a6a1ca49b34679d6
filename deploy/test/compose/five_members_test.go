package compose

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

const (
	fiveMembersFile   = "deploy/docker/five-members.yml"
	fiveMembersHeader = `# Generated from docker-compose.yml by "go test ./deploy/test/compose -update". Do not edit.
# Adds the members m4 and m5 to the cluster of that file. See "Grow to five members" in docs/compose.md.

`
	// listingConsensusd gives a member of docker-compose.yml the complete list, which self-healing needs.
	listingConsensusd = "  consensusd-%[1]d: {command: [consensusd, --self-heal, --name=m%[1]d, *m1, *m2, *m3, *m4, *m5]}\n"
)

// TestFiveMembersFileIsCurrent generates the members 4 and 5 from the member 3. The file repeats the anchors, because
// an anchor is valid only in its own file, and Compose 1.29 cannot extend a service that has dependencies.
func TestFiveMembersFileIsCurrent(t *testing.T) {
	source := (&composed{t: t}).read("docker-compose.yml")
	find := func(pattern string) string {
		text := regexp.MustCompile("(?m)" + pattern).FindString(source)
		if text == "" {
			t.Fatalf("docker-compose.yml has no match for %s", pattern)
		}
		return text
	}
	file := fiveMembersHeader
	for _, anchor := range []string{"daemon", "backend", "consensusd", "stored", "leased"} {
		file += find(`^x-` + anchor + `:.*\n(.+\n)*\n`)
	}
	flags := find(`^x-flags:\n(.* &m\d .*\n)*`)
	var restore, mounts string
	services := fmt.Sprintf(listingConsensusd, 1) + fmt.Sprintf(listingConsensusd, 2) + fmt.Sprintf(listingConsensusd, 3) + "\n"
	for _, n := range []int{4, 5} {
		rename := strings.NewReplacer("-3", fmt.Sprint("-", n), "_3", fmt.Sprint("_", n), "m3", fmt.Sprint("m", n))
		flags += rename.Replace(find(`^.* &m3 .*\n`))
		member := rename.Replace(find(`^  consensusd-3:\n(.+\n)*\n`))
		member = strings.ReplaceAll(member, "consensusd-2:2480", "consensusd-2:2480,consensusd-3:2480")
		services += strings.Replace(member, fmt.Sprintf("*m%d]", n), "*m3, *m4, *m5]", 1)
		restore += fmt.Sprintf(",\n      --store-dir=/restore/store-%[1]d, --consensus-dir=/restore/consensus-%[1]d", n)
		mounts += fmt.Sprintf("      - store-%[1]d:/restore/store-%[1]d\n      - consensus-%[1]d:/restore/consensus-%[1]d\n", n)
	}
	file += flags + find(`^.* &engine .*\n`) + "\nservices:\n" + services
	file += "  quartet-restore:\n" + strings.TrimSuffix(find(`^.*\[/quartet, --replace[^\]]*\]`), "]") + restore + "]\n    volumes:\n" + mounts
	file += "\nvolumes: {consensus-4: , consensus-5: , store-4: , store-5: }\n"
	requireCurrent(t, fiveMembersFile, []byte(file))
}
