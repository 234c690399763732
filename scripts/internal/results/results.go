// Package results formats measurements for the documents: tables in Markdown, and plots in SVG.
// The packages speed, scale and ycsb use it.
package results

import (
	"fmt"
	"html"
	"os"
	"slices"
	"strings"
)

// Page is the path of the benchmarks page in the repository.
const Page = "docs/reference/benchmarks.md"

// Publish replaces the text between the two comments of a page that name the command.
func Publish(path, command, text string) error {
	begin, end := "<!-- "+command+": begin -->\n\n", "\n<!-- "+command+": end -->\n"
	page, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	before, rest, _ := strings.Cut(string(page), begin)
	_, after, found := strings.Cut(rest, end)
	if !found {
		return fmt.Errorf("%s: want the results between %q and %q", path, begin, end)
	}
	return os.WriteFile(path, []byte(before+begin+text+end+after), 0o644)
}

// Table is a table in Markdown. Its first row is the header.
type Table [][]string

// String aligns the columns, so that the table is also readable in a terminal.
func (t Table) String() string {
	widths := make([]int, len(t[0]))
	for _, row := range t {
		for i, cell := range row {
			widths[i] = max(widths[i], len([]rune(cell)))
		}
	}
	var b strings.Builder
	for _, row := range slices.Insert(slices.Clone(t), 1, slices.Repeat([]string{"---"}, len(widths))) {
		for i, cell := range row {
			fmt.Fprintf(&b, "| %-*s ", widths[i], cell)
		}
		b.WriteString("|\n")
	}
	return b.String()
}

// plotStyle has its own background, because a page's theme may differ from the browser's.
const plotStyle = `<style>
text { font: 13px system-ui, -apple-system, "Segoe UI", Helvetica, Arial, sans-serif; fill: #1f2328 }
.title { font-size: 18px; font-weight: 600 } .heading { font-weight: 600 } .note { fill: #59636e }
.ratio { font-weight: 600; text-anchor: end; fill: #0969da }
.small { font-size: 11px } .end { text-anchor: end }
.card { fill: #fff; stroke: #d1d9e0 } .rule { fill: #d1d9e0 } .track { fill: #eff2f5 }
.build { fill: #0969da } .old { fill: #a5cdf7 } .other { fill: #8c959f }
@media (prefers-color-scheme: dark) {
text { fill: #f0f6fc } .note { fill: #9198a1 } .ratio, .build { fill: #4493f8 }
.card { fill: #0d1117; stroke: #3d444d } .rule { fill: #3d444d } .track { fill: #1c222b } .old { fill: #24497a } .other { fill: #6e7681 }
}
</style>
`

// Canvas is an SVG image. Coordinates are pixels, and classes are those of plotStyle.
type Canvas struct{ elements strings.Builder }

// NewCanvas returns an empty card. Screen readers announce the title.
func NewCanvas(width, height int, title string) *Canvas {
	c := new(Canvas)
	fmt.Fprintf(&c.elements, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" role="img">`, width, height)
	fmt.Fprintf(&c.elements, "\n<title>%s</title>\n%s", html.EscapeString(title), plotStyle)
	c.Box("card", 1, 1, width-2, height-2)
	return c
}

// SVG returns the image.
func (c *Canvas) SVG() string { return c.elements.String() + "</svg>\n" }

// Text draws a line of text, with its baseline at y.
func (c *Canvas) Text(class string, x, y int, text string) {
	fmt.Fprintf(&c.elements, "<text class=%q x=\"%d\" y=\"%d\">%s</text>\n", class, x, y, html.EscapeString(text))
}

// Box draws a rectangle.
func (c *Canvas) Box(class string, x, y, width, height int) {
	fmt.Fprintf(&c.elements, "<rect class=%q x=\"%d\" y=\"%d\" width=\"%d\" height=\"%d\" rx=\"3\"/>\n", class, x, y, width, height)
}
