package speed

import (
	"fmt"

	"github.com/dustin/go-humanize"

	"github.com/holdfast-io/holdfast/scripts/internal/results"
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

// plot returns an SVG image with a panel for each comparison of rates: writes on the left, reads on the right.
func (r *Report) plot() string {
	panelHeight := 52 + barDistance*len(r.rates[0].bars())
	width, height := 2*margin+2*panelWidth+panelGap, headHeight+panelHeight*len(r.rates)/2+16
	c := results.NewCanvas(width, height, "Operations a second of Holdfast, etcd and Valkey")
	c.Text("title", margin, 38, "Operations a second, with three copies and synced writes")
	c.Text("note", margin, 60, fmt.Sprintf("%d connections, %s keys, values of %d bytes. Servers and clients share one machine.",
		r.Connections, humanize.Comma(int64(r.Keys)), r.ValueSize))
	for i := range r.rates {
		drawPanel(c, margin+i%2*(panelWidth+panelGap), headHeight+i/2*panelHeight, &r.rates[i])
	}
	c.Text("note", margin, height-20, "Longer is better. Each panel has its own scale. ± is the 95 % confidence interval of the ratio.")
	return c.SVG()
}

type bar struct {
	class string
	*Trial
}

func (c *comparison) bars() []bar {
	return []bar{{"build", c.build}, {"other", c.base}}
}

func drawPanel(c *results.Canvas, x, y int, of *comparison) {
	c.Text("heading", x, y, of.build.Workload.Title)
	c.Text("ratio", x+panelWidth, y, of.build.over(of.base, sample.rate).String()+" × "+of.base.System.Name)
	c.Box("rule", x, y+8, panelWidth, 1)
	var highest float64
	for _, b := range of.bars() {
		highest = max(highest, b.sum().rate())
	}
	for i, b := range of.bars() {
		top := y + 18 + i*barDistance
		length := int(longestBar * b.sum().rate() / highest)
		c.Text("note", x, top+14, b.System.Name)
		c.Box(b.class, x+nameWidth, top, length, 18)
		c.Text("value", x+nameWidth+length+6, top+14, humanize.Comma(int64(b.sum().rate())))
	}
}
