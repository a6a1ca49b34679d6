package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

const (
	// containerMembers is the number of members in both Compose files.
	containerMembers = 3
	// commandWithin limits each command of Docker and Compose.
	commandWithin = 5 * time.Minute
	// projectPrefix and a random suffix are the name of a project and of its image.
	projectPrefix = "quartet-bench-"
)

// The files that Compose reads, relative to the root of the repository.
const (
	quartetFile = "docker-compose.yml"
	etcdFile    = "deploy/test/benchmarks/testdata/etcd.yml"
	envFile     = "deploy/test/benchmarks/testdata/defaults.env"
)

func inContainers(kind harness.Kind) bool {
	return kind == harness.Compose || kind == harness.Etcd37Docker
}

// project is the Compose project of one round. It has its own image, networks, volumes and loopback ports.
type project struct {
	options  harness.Options
	name     string
	env      []string // of all commands
	hasImage bool
	compose  []string // the command with the project's flags; nil until the project may have containers
}

// newProject returns a project that ignores the caller's settings for Quartet, etcd and Compose.
func newProject(options harness.Options) *project {
	env := slices.DeleteFunc(os.Environ(), func(variable string) bool {
		prefix, _, _ := strings.Cut(variable, "_")
		return prefix == "QUARTET" || prefix == "ETCD" || prefix == "COMPOSE"
	})
	return &project{options: options, name: projectPrefix + strings.ToLower(rand.Text()[:8]), env: env}
}

// start starts the containers, and returns the options with which the harness attaches to them.
// The caller must call remove, even after an error.
func (p *project) start(ctx context.Context) (running harness.Options, err error) {
	workspace, err := p.run(ctx, nil, "go", "env", "GOWORK")
	if err != nil {
		return running, err
	}
	file, endpoints, err := p.configure()
	if err != nil {
		return running, err
	}
	if err := p.importImage(ctx); err != nil {
		return running, err
	}
	program := []string{"docker", "compose"}
	if _, err := p.run(ctx, nil, "docker", "compose", "version"); err != nil {
		program = []string{"docker-compose"}
	}
	root := filepath.Dir(workspace)
	p.compose = append(program, "--project-name", p.name, "--env-file", filepath.Join(root, envFile), "--file", filepath.Join(root, file))
	if _, err := p.runCompose(ctx, "up", "--detach", "--no-build"); err != nil {
		logs, _ := p.runCompose(ctx, "logs", "--tail=15", "--no-color") // they only explain the error
		return running, fmt.Errorf("%w\n%s", err, logs)
	}
	processes, err := p.processes(ctx)
	return harness.Options{Kind: harness.Running, Endpoints: endpoints, Processes: processes}, err
}

// configure sets the variables of the project's Compose file. It returns that file and the endpoints for clients.
func (p *project) configure() (file string, endpoints []string, err error) {
	first, err := ports.Free(containerMembers)
	if err != nil {
		return "", nil, err
	}
	if p.options.Kind == harness.Compose {
		p.env = append(p.env, "QUARTET_IMAGE="+p.name, "QUARTET_ENGINE="+p.options.EngineOf(0),
			fmt.Sprint("QUARTET_PORTS=", first), fmt.Sprint("QUARTET_CONSOLE_PORT=", first+1))
		return quartetFile, []string{ports.Loopback(first)}, nil
	}
	p.env = append(p.env, "ETCD_IMAGE="+p.name, fmt.Sprint("ETCD_QUOTA_BYTES=", bench.EtcdQuotaBytes))
	for i := range containerMembers {
		p.env = append(p.env, fmt.Sprintf("ETCD_PORT_%d=%d", i+1, first+i))
		endpoints = append(endpoints, ports.Loopback(first+i))
	}
	return etcdFile, endpoints, nil
}

// importImage creates the project's image from the program of its kind.
func (p *project) importImage(ctx context.Context) error {
	kind, entrypoint := harness.Compose, "quartet"
	if p.options.Kind == harness.Etcd37Docker {
		kind, entrypoint = harness.Etcd37, "etcd"
	}
	program, err := p.options.Binaries.Of(ctx, kind)
	if err != nil {
		return err
	}
	files, err := imageFiles(program, entrypoint)
	if err != nil {
		return err
	}
	_, err = p.run(ctx, files, "docker", "import", "--change", fmt.Sprintf(`ENTRYPOINT ["/%s"]`, entrypoint), "-", p.name)
	p.hasImage = err == nil
	return err
}

// processes returns the main process of each running container.
func (p *project) processes(ctx context.Context) (all []harness.Process, err error) {
	ids, err := p.run(ctx, nil, "docker", "ps", "--quiet", "--filter=label=com.docker.compose.project="+p.name)
	if err != nil {
		return nil, err
	}
	list, err := p.run(ctx, nil, append([]string{"docker", "inspect", "--format={{.Name}} {{.State.Pid}}"}, strings.Fields(ids)...)...)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(list) {
		var process harness.Process
		if _, err := fmt.Sscanf(line, "/%s %d", &process.Name, &process.PID); err != nil {
			return nil, fmt.Errorf("docker inspect printed %q: %w", line, err)
		}
		all = append(all, process)
	}
	return all, nil
}

// remove removes everything that start has created, even if ctx has ended.
func (p *project) remove(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	var errDown, errImage error
	if p.compose != nil {
		_, errDown = p.runCompose(ctx, "down", "--volumes", "--timeout=0")
	}
	if p.hasImage {
		_, errImage = p.run(ctx, nil, "docker", "rmi", p.name)
	}
	return errors.Join(errDown, errImage)
}

func (p *project) runCompose(ctx context.Context, args ...string) (string, error) {
	return p.run(ctx, nil, slices.Concat(p.compose, args)...)
}

// run returns the standard output of a command. Its error includes the standard error.
func (p *project) run(ctx context.Context, stdin io.Reader, argv ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandWithin)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = p.env
	cmd.Stdin = stdin
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", strings.Join(argv, " "), err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
