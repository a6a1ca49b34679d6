package bench

import (
	"fmt"
	"html"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Panel is one plot: a value of each target at each of some labels. 0 is not measured.
type Panel struct {
	Title  string
	labels []string
	values map[[2]string]float64 // by label and target
}

// Add sets a target's value at a label.
func (p *Panel) Add(label, target string, value float64) {
	if p.values == nil {
		p.values = make(map[[2]string]float64)
	}
	p.labels = AppendNew(p.labels, label)
	p.values[[2]string{label, target}] = value
}

// AppendNew appends s, unless all contains it.
func AppendNew(all []string, s string) []string {
	if slices.Contains(all, s) {
		return all
	}
	return append(all, s)
}

// Sizes of a drawing, in pixels.
const (
	drawingWidth = 960
	labelWidth   = 96
	figureWidth  = 48
	barHeight    = 11
	lineHeight   = 26
)

// colours tell Quartet from etcd, in grey too.
var colours = map[string]string{"compact": "#0b5cad", "split": "#4aa8d8", "up": "#009e73", "etcd37": "#d98a00", "etcd34": "#ecc987", "endpoints": "#777"}

// WriteSVG draws rows of panels as bars that begin at zero, each with its figure. If a target is a split cluster,
// SplitNote follows the panels.
func WriteSVG(w io.Writer, targets []string, rows [][]Panel) error {
	var b strings.Builder
	for i, target := range targets {
		drawBar(&b, 12+i*labelWidth, 10, barHeight, target, target)
	}
	top := lineHeight
	for _, row := range rows {
		width, bottom := drawingWidth/len(row), top
		for i := range row {
			bottom = max(bottom, row[i].draw(&b, targets, i*width, top, width))
		}
		top = bottom
	}
	if slices.ContainsFunc(targets, isSplit) {
		top += barHeight
		fmt.Fprintf(&b, `<text x="12" y="%d">%s</text>`+"\n", top, SplitNote)
	}
	_, err := fmt.Fprintf(w, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="10" fill="#222">
<rect width="100%%" height="100%%" fill="#fff"/>
%s</svg>
`, drawingWidth, top+barHeight, &b)
	return err
}

// draw returns where the panel ends.
func (p *Panel) draw(b *strings.Builder, targets []string, x, y, width int) (bottom int) {
	fmt.Fprintf(b, `<text x="%d" y="%d" font-weight="bold">%s</text>`+"\n", x+12, y+lineHeight-8, html.EscapeString(p.Title))
	y += lineHeight
	highest := 0.0
	for _, v := range p.values {
		highest = max(highest, v)
	}
	for _, label := range p.labels {
		fmt.Fprintf(b, `<text x="%d" y="%d" text-anchor="end">%s</text>`+"\n", x+labelWidth-6, y+barHeight-2, html.EscapeString(label))
		next := y + barHeight
		for _, target := range targets {
			if v := p.values[[2]string{label, target}]; v > 0 {
				drawBar(b, x+labelWidth, y, int(math.Ceil(v/highest*float64(width-labelWidth-figureWidth))), target, Figure(v))
				y += barHeight
			}
		}
		y = max(y, next) + barHeight/2
	}
	return y
}

func drawBar(b *strings.Builder, x, y, length int, target, text string) {
	fmt.Fprintf(b, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s"/><text x="%d" y="%d">%s</text>`+"\n",
		x, y, length, barHeight-1, colours[target], x+length+4, y+barHeight-2, text)
}

// Figure has two digits at least, and no exponent.
func Figure(v float64) string {
	if v >= 10 || v == 0 {
		return known(v, 0)
	}
	return strconv.FormatFloat(v, 'g', 2, 64)
}
