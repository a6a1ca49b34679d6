// Package logoutput implements etcd's --log-outputs and its log rotation.
package logoutput

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/coreos/go-systemd/v22/journal"
	"gopkg.in/natefinch/lumberjack.v2"
)

// rotationMiBMax keeps the size of a rotated file, in bytes, within an int64.
const rotationMiBMax = 1<<43 - 1

// Outputs are the destinations of a log. The zero value discards the log.
type Outputs struct {
	Stdout, Stderr, Journal bool
	// Files are the paths of the log files.
	Files []string
	// Warnings describe the settings that Parse has replaced.
	Warnings []string
	// rotation is lumberjack's configuration in JSON, or empty if files are not rotated.
	rotation string
}

// Parse reads the values of --log-outputs. rotation is the value of --log-rotation-config-json, or empty if
// rotation is off. Parse also checks that the outputs can be opened, and leaves no file behind.
func Parse(names []string, rotation string) (Outputs, error) {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) == 0 {
		names = []string{"default"}
	}
	o := Outputs{rotation: rotation}
	if err := o.parse(names); err != nil {
		return Outputs{}, fmt.Errorf("--log-outputs=%s: %w", strings.Join(names, ","), err)
	}
	if rotation == "" {
		return o, nil
	}
	file, err := o.rotated("")
	if err != nil {
		return Outputs{}, fmt.Errorf("--log-rotation-config-json=%s: %w", rotation, err)
	}
	if file.MaxSize < 0 || int64(file.MaxSize) > rotationMiBMax {
		o.Warnings = append(o.Warnings, "--log-rotation-config-json has a maxsize that is out of range; using the default, 100")
	}
	return o, nil
}

func (o *Outputs) parse(names []string) error {
	for _, name := range names {
		if len(names) > 1 && (name == "default" || name == "systemd/journal") {
			return fmt.Errorf("%q cannot be combined with other outputs; use stderr in its place", name)
		}
		switch name {
		case "default", "stderr", "/dev/stderr":
			o.Stderr = true
		case "stdout", "/dev/stdout":
			o.Stdout = true
		case "systemd/journal":
			o.Journal = true
		default:
			path, err := filePath(name)
			if err != nil {
				return err
			}
			o.Files = append(o.Files, path)
		}
	}
	// etcd accepts rotation without a file, except for a single standard stream.
	if o.rotation != "" && (len(o.Files) > 1 || slices.Contains([]string{"default", "stderr", "stdout"}, strings.Join(names, ","))) {
		return errors.New("--enable-log-rotation requires a single file path")
	}
	if slices.Contains(o.Files, os.DevNull) { // as in etcd, it silences the other outputs too
		*o = Outputs{rotation: o.rotation}
	}
	if o.Journal && !journal.Enabled() {
		return errors.New("can't find journal: journald's socket is not reachable; use stderr or a file")
	}
	for _, path := range o.Files {
		err := checkWritable(path, o.rotation != "")
		switch {
		case err == nil:
		case o.rotation == "":
			return fmt.Errorf("cannot write the log file %s: %w", path, err)
		default: // etcd opens a rotated file only to write a record, and runs if that fails
			o.Warnings = append(o.Warnings, fmt.Sprintf("cannot write the log file %s: %v; logging to standard error", path, err))
			o.Files, o.Stderr = nil, true
		}
	}
	return nil
}

// filePath returns the path of an output that is a path or a file URL.
func filePath(name string) (string, error) {
	if !strings.HasPrefix(name, "file:") && !strings.Contains(name, "://") {
		return name, nil
	}
	u, err := url.Parse(name)
	if err != nil || u.Scheme != "file" || u.Path == "" || u.Host != "" && u.Host != "localhost" {
		return "", fmt.Errorf("%s is not a local file; use a path or file:///path", name)
	}
	return u.Path, nil
}

// rotated returns a writer that rotates the file at path. The first write opens the file.
func (o Outputs) rotated(path string) (*lumberjack.Logger, error) {
	file := new(lumberjack.Logger)
	if err := json.Unmarshal([]byte(o.rotation), file); err != nil {
		return nil, fmt.Errorf("invalid log rotation config: %w", err)
	}
	file.Filename = path
	return file, nil
}

// OnlyStderr reports whether standard error is the only output.
func (o Outputs) OnlyStderr() bool { return o.Stderr && !o.Stdout && len(o.Files) == 0 }

// Open opens the outputs. Each call of Write must pass one record, and calls must not overlap.
func (o Outputs) Open(stdout, stderr io.Writer) (io.WriteCloser, error) {
	w := new(writer)
	if o.Stdout {
		w.outputs = append(w.outputs, stdout)
	}
	if o.Stderr {
		w.outputs = append(w.outputs, stderr)
	}
	if o.Journal {
		w.outputs = append(w.outputs, journalWriter{send: journal.Send, fallback: stderr})
	}
	for _, path := range o.Files {
		file, err := o.openFile(path)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("--log-outputs: %w", err), w.Close())
		}
		w.outputs, w.files = append(w.outputs, file), append(w.files, file)
	}
	return w, nil
}

func (o Outputs) openFile(path string) (io.WriteCloser, error) {
	if o.rotation == "" {
		return os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o666) // etcd's mode; the umask applies
	}
	file, err := o.rotated(path)
	if err != nil {
		return nil, err
	}
	if file.MaxSize < 0 || int64(file.MaxSize) > rotationMiBMax {
		file.MaxSize = 0 // selects the default
	}
	return file, nil
}

// writer differs from io.MultiWriter in that a failing output, such as a full disk, does not silence the others.
type writer struct {
	outputs []io.Writer
	files   []io.Closer
}

func (w *writer) Write(record []byte) (int, error) {
	var all error
	for _, out := range w.outputs {
		_, err := out.Write(record)
		all = errors.Join(all, err)
	}
	return len(record), all
}

func (w *writer) Close() (all error) {
	for _, file := range w.files {
		all = errors.Join(all, file.Close())
	}
	return all
}
