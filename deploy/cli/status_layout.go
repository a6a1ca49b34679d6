package cli

import (
	"slices"
	"strings"

	"github.com/rivo/uniseg"
)

const (
	// screenWidth is the number of columns that the status fits into.
	screenWidth = 80
	// cellGap separates the cells of a table, and indents a continuation line.
	cellGap = "  "
	// lastColumnMin is the width that a table reserves for its last column.
	lastColumnMin = 8
)

// fitTable formats rows of tab-separated cells within screenWidth. The first row is the head. No text is dropped:
// after a cell that is wider than its column, the row continues on the next line. A cell that does not fit the rest
// of its line gets indented lines of its own.
func fitTable(rows []string) string {
	cells := convertEach(rows, func(row string) []string { return strings.Split(row, "\t") })
	starts := columnStarts(cells)
	var lines []string
	for _, row := range cells {
		line := ""
		endLine := func() {
			if line != "" {
				lines, line = append(lines, line), ""
			}
		}
		for i, cell := range row {
			start := starts[min(i, len(starts)-1)]
			overflows := start+uniseg.StringWidth(cell) > screenWidth
			if overflows || uniseg.StringWidth(line+cellGap) > start {
				endLine()
			}
			switch {
			case overflows && i == 0:
				lines = append(lines, wrap(cell))
			case overflows:
				lines = append(lines, wrap(cellGap+cell))
			case cell != "":
				line += strings.Repeat(" ", start-uniseg.StringWidth(line)) + cell
			}
		}
		endLine()
	}
	return strings.Join(lines, "\n")
}

// columnStarts returns the position of each column. While the table is too wide, the widest column shrinks to its
// next widest cell, but not below its head.
func columnStarts(rows [][]string) []int {
	head := rows[0]
	starts := make([]int, len(head))
	for limit := screenWidth; limit >= 0; limit-- {
		for i := range head[1:] {
			width := len(head[i])
			for _, row := range rows {
				if w := uniseg.StringWidth(row[i]); w <= limit {
					width = max(width, w)
				}
			}
			starts[i+1] = starts[i] + width + len(cellGap)
		}
		if slices.Max(starts)+lastColumnMin <= screenWidth {
			break
		}
	}
	return starts
}

// wrap breaks the lines of text that exceed screenWidth, and indents the continuations. It breaks within a word only
// if the word is longer than a line.
func wrap(text string) string {
	var lines []string
	for line := range strings.SplitSeq(text, "\n") {
		for uniseg.StringWidth(line) > screenWidth {
			end, width := 0, 0
			for chars := uniseg.NewGraphemes(line); chars.Next() && width+chars.Width() <= screenWidth; {
				end, width = end+len(chars.Str()), width+chars.Width()
			}
			if space := strings.LastIndexByte(line[:end+1], ' '); space > len(cellGap) {
				end = space
			}
			lines, line = append(lines, line[:end]), cellGap+strings.TrimLeft(line[end:], " ")
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}
