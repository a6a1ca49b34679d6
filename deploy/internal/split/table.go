package split

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// TableName is the file in the data directory that lists the processes.
const TableName = "processes.tsv"

// Row is one process of the table.
type Row struct {
	Name    string
	PID     int
	Address string
	Command []string
}

// ReadTable reads the table of a data directory; no table is no rows.
func ReadTable(dir string) ([]Row, error) {
	f, err := os.Open(filepath.Join(dir, TableName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var rows []Row
	scanner := bufio.NewScanner(f)
	scanner.Buffer(nil, 1<<20)
	for scanner.Scan() {
		cells := strings.Split(scanner.Text(), "\t")
		if len(cells) != 4 {
			return nil, fmt.Errorf("%s: %q does not have the four fields name, PID, address and command line", f.Name(), scanner.Text())
		}
		pid, err := strconv.Atoi(cells[1])
		if err != nil {
			return nil, fmt.Errorf("%s: pid of %s: %w", f.Name(), cells[0], err)
		}
		rows = append(rows, Row{Name: cells[0], PID: pid, Address: cells[2], Command: unquote(cells[3])})
	}
	return rows, scanner.Err()
}

// writeTable replaces the table at once, so that a reader never sees half.
func writeTable(dir string, rows []Row) error {
	var b strings.Builder
	for _, r := range rows {
		fmt.Fprintf(&b, "%s\t%d\t%s\t%s\n", r.Name, r.PID, r.Address, quote(r.Command))
	}
	return durable.WriteFile(filepath.Join(dir, TableName), []byte(b.String()), 0o644)
}

// quote makes a command line that a shell takes as it is.
func quote(args []string) string {
	quoted := make([]string, len(args))
	for i, a := range args {
		quoted[i] = keytext.ShellWord(a)
	}
	return strings.Join(quoted, " ")
}

// unquote is the inverse of quote.
func unquote(line string) []string {
	var args []string
	var arg strings.Builder
	open, quoted := false, false
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case c == '\'':
			quoted, open = !quoted, true
		case c == '\\' && !quoted && i+1 < len(line):
			i++
			arg.WriteByte(line[i])
		case c == ' ' && !quoted:
			if open {
				args = append(args, arg.String())
				arg.Reset()
			}
			open = false
		default:
			arg.WriteByte(c)
			open = true
		}
	}
	if open {
		args = append(args, arg.String())
	}
	return args
}

// addresses gives each name the address it had, or a free one.
type addresses map[string]string

// addressesName is the file that holds the addresses. The members store each other's addresses when they first
// start, so the file is written before any process starts. The table is written only after all have started.
const addressesName = "addresses.json"

// readAddresses returns the addresses of the last start. Release 0.1.0 recorded them only in the table's rows.
func readAddresses(dir string, rows []Row) (addresses, error) {
	a := make(addresses)
	path := filepath.Join(dir, addressesName)
	content, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(content, &a)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	for _, r := range rows {
		a[r.Name] = r.Address
	}
	return a, nil
}

func (a addresses) write(dir string) error {
	content, err := json.Marshal(a)
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(dir, addressesName), content, 0o644)
}

// of returns the address of a process on the loopback.
func (a addresses) of(name string) (string, error) {
	if addr, ok := a[name]; ok {
		return addr, nil
	}
	port, err := ports.Free(1)
	if err != nil {
		return "", err
	}
	a[name] = ports.Loopback(port)
	return a[name], nil
}
