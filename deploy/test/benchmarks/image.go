package main

import (
	"archive/tar"
	"bytes"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
)

// imageUser is the user and the group of the containers in docker-compose.yml.
const imageUser = 65532

// imageFiles returns a root file system as a tar archive. It contains a program under the given name, and the
// directories of deploy/docker/Dockerfile from which the volumes take their owner. Unlike that Dockerfile, it
// accepts any static program, so it serves for etcd and for other builds of Quartet.
func imageFiles(program, name string) (io.Reader, error) {
	content, err := os.ReadFile(program)
	if err != nil {
		return nil, err
	}
	parsed, err := elf.NewFile(bytes.NewReader(content))
	if err != nil || slices.ContainsFunc(parsed.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP }) {
		return nil, fmt.Errorf("%s is not a static Linux program, which a container needs; build it with CGO_ENABLED=0", program)
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, header := range []*tar.Header{
		{Name: "data/", Mode: 0o755, Uid: imageUser, Gid: imageUser},
		{Name: "certs/", Mode: 0o755, Uid: imageUser, Gid: imageUser},
		{Name: "tmp/", Mode: 0o1777},
		{Name: name, Mode: 0o755, Size: int64(len(content))},
	} {
		if err := w.WriteHeader(header); err != nil {
			return nil, err
		}
	}
	_, err = w.Write(content)
	return &archive, errors.Join(err, w.Close())
}
