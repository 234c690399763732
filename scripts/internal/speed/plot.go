package speed

import (
	"fmt"
	"html"
	"strings"

	"github.com/dustin/go-humanize"
)

// The layout of the plot, in pixels.
const (
	margin      = 24
	headHeight  = 100
	panelWidth  = 400
	panelGap    = 40
	nameWidth   = 84
	longestBar  = 240
	barDistance = 24
)

// plotStyle has its own background, because a page's theme may differ from the browser's.
const plotStyle = `<style>
text { font: 13px system-ui, -apple-system, "Segoe UI", Helvetica, Arial, sans-serif; fill: #1f2328 }
.title { font-size: 18px; font-weight: 600 } .heading { font-weight: 600 } .note { fill: #59636e }
.ratio { font-weight: 600; text-anchor: end; fill: #0969da }
.card { fill: #fff; stroke: #d1d9e0 } .rule { fill: #d1d9e0 }
.build { fill: #0969da } .old { fill: #a5cdf7 } .other { fill: #8c959f }
@media (prefers-color-scheme: dark) {
text { fill: #f0f6fc } .note { fill: #9198a1 } .ratio, .build { fill: #4493f8 }
.card { fill: #0d1117; stroke: #3d444d } .rule { fill: #3d444d } .old { fill: #24497a } .other { fill: #6e7681 }
}
</style>
`

type canvas struct{ strings.Builder }

func (c *canvas) text(class string, x, y int, text string) {
	fmt.Fprintf(c, "<text class=%q x=\"%d\" y=\"%d\">%s</text>\n", class, x, y, html.EscapeString(text))
}

func (c *canvas) box(class string, x, y, width, height int) {
	fmt.Fprintf(c, "<rect class=%q x=\"%d\" y=\"%d\" width=\"%d\" height=\"%d\" rx=\"3\"/>\n", class, x, y, width, height)
}

// plot returns an SVG image with a panel for each comparison of rates: writes on the left, reads on the right.
func (r *Report) plot() string {
	panelHeight := 52 + barDistance*len(r.rates[0].bars())
	width, height := 2*margin+2*panelWidth+panelGap, headHeight+panelHeight*len(r.rates)/2+16
	var c canvas
	fmt.Fprintf(&c, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" role="img">`, width, height)
	c.WriteString("\n<title>Operations a second of Holdfast, etcd and Valkey</title>\n" + plotStyle)
	c.box("card", 1, 1, width-2, height-2)
	c.text("title", margin, 38, "Operations a second, with three copies and synced writes")
	c.text("note", margin, 60, fmt.Sprintf("%d connections, %s keys, values of %d bytes. Servers and clients share one machine.",
		r.Connections, humanize.Comma(int64(r.Keys)), r.ValueSize))
	for i := range r.rates {
		c.panel(margin+i%2*(panelWidth+panelGap), headHeight+i/2*panelHeight, &r.rates[i])
	}
	c.text("note", margin, height-20, "Longer is better. Each panel has its own scale. ± is the 95 % confidence interval of the ratio.")
	return c.String() + "</svg>\n"
}

type bar struct {
	class string
	*Trial
}

func (c *comparison) bars() []bar {
	if c.old == nil {
		return []bar{{"build", c.build}, {"other", c.base}}
	}
	return []bar{{"build", c.build}, {"old", c.old}, {"other", c.base}}
}

func (c *canvas) panel(x, y int, of *comparison) {
	c.text("heading", x, y, of.build.Workload.Title)
	c.text("ratio", x+panelWidth, y, of.build.over(of.base, sample.rate).String()+" × "+of.base.System.Name)
	c.box("rule", x, y+8, panelWidth, 1)
	var highest float64
	for _, b := range of.bars() {
		highest = max(highest, b.sum().rate())
	}
	for i, b := range of.bars() {
		top := y + 18 + i*barDistance
		length := int(longestBar * b.sum().rate() / highest)
		c.text("note", x, top+14, b.System.Name)
		c.box(b.class, x+nameWidth, top, length, 18)
		c.text("value", x+nameWidth+length+6, top+14, humanize.Comma(int64(b.sum().rate())))
	}
}
