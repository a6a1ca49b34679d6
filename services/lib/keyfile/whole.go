package keyfile

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
)

// Begin and End are the first and the last line of an export. Read refuses a file in which a Begin lacks its End.
// The lines carry no count or checksum, so that people can edit an export.
const (
	Begin = "# Start of a Quartet export. An import requires its end marker."
	End   = "# End of the Quartet export."
)

// checkWhole returns an error if the text, which may join several files, contains an export that has failed or is cut off.
func checkWhole(text []byte) error {
	text = bytes.TrimRight(text, " \n\ufffd") // half a character of UTF-16 is decoded as U+FFFD
	var number, begun, ended int              // line numbers; an export is open if begun > ended
	var line, indent string
	for raw := range bytes.Lines(text) {
		number++
		line = strings.TrimRight(string(raw), " \t\n")
		if number == 1 { // a file may be indented as a whole
			indent = line[:len(line)-len(strings.TrimLeft(line, " "))]
		}
		line = strings.TrimPrefix(line, indent)
		switch {
		case line == Incomplete:
			return errors.New("the export that wrote this file has failed, so keys are missing; repeat the export")
		case line == End:
			ended = number
		case !strings.HasSuffix(line, Begin):
		case begun > ended:
			return cutError(begun)
		case line == Begin:
			begun = number
		case line[0] != ' ': // an indented line is part of a value
			return fmt.Errorf("line %d is unfinished, and an export follows on the same line; join only whole files that end with a line break", number)
		}
	}
	if begun > ended {
		return cutError(begun)
	}
	// After typed lines, a short comment is more likely typed than cut.
	if line != "" && strings.HasPrefix(Begin, line) && (number == ended+1 || len(line) > len("# Start of a Quartet")) {
		return cutError(number)
	}
	return nil
}

func cutError(begun int) error {
	return fmt.Errorf("line %d begins an export that is cut off, for example by a full disk, because the line %q is missing; "+
		"repeat the export, or add that line if you have removed it", begun, End)
}
