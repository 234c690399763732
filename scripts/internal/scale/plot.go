package scale

import (
	"fmt"
	"image"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/results"
)

const plotTitle = "Throughput by nodes, and latency across zones"

// The layout of the plot, in pixels.
const (
	plotWidth  = 888
	plotHeight = 420
	margin     = 24
	panelTop   = 116 // the baseline of the panels' headings
	chartTop   = 156
	chartFloor = 346

	curvesWidth = 250
	curvesGap   = 38
	curvesInset = 28  // from the panel's edge to the fewest nodes
	curvesSpan  = 158 // from the fewest nodes to the most

	barsLeft    = 600
	longestBar  = 200
	barHeight   = 12
	barDistance = 15
	barsGroup   = 58
)

// The styles of the stores.
var (
	markClasses  = [2]string{"build", "other"}
	labelClasses = [2]string{"heading", "note"}
)

// plot returns an SVG image: a panel of curves for each kind of throughput, and one of bars for the latencies.
func (r *Report) plot() string {
	c := results.NewCanvas(plotWidth, plotHeight, plotTitle)
	c.Text("title", margin, 38, plotTitle)
	c.Text("note", margin, 60, fmt.Sprintf("Models on one machine, with synced writes and linearizable reads. Medians of %d runs.", r.Runs))
	for i, store := range r.Stores {
		left := plotWidth - margin - 148 + 96*i
		c.Box(markClasses[i], left, 27, barHeight, barHeight)
		c.Text("value", left+barHeight+6, 38, store.Name)
	}
	for i, workload := range []string{"put", "get"} {
		r.drawCurves(c, margin+i*(curvesWidth+curvesGap), workload)
	}
	r.drawBars(c)
	c.Text("note small", margin, plotHeight-22,
		fmt.Sprintf("Each node has %s of a core. × is the rate of %d nodes, divided by that of %d.", percent(r.CPU), r.mostNodes(), r.Nodes[0]))
	c.Text("note small", barsLeft, plotHeight-22, "Three zones, with round trips of "+r.roundTripText()+".")
	return c.SVG()
}

func drawHeading(c *results.Canvas, left, width int, heading, hint string) {
	c.Box("rule", left, panelTop-24, width, 1)
	c.Text("heading", left, panelTop, heading)
	c.Text("note small end", left+width, panelTop, hint)
}

// drawCurves draws the rates over the nodes. Both axes are linear, so a straight line is a constant gain for each node.
func (r *Report) drawCurves(c *results.Canvas, left int, workload string) {
	drawHeading(c, left, curvesWidth, titles[workload]+"s a second", "higher is better")
	rate := func(store, nodes int) float64 {
		return r.byNodes[subject{r.Stores[store].Name, nodes, workload}].rate()
	}
	var highest float64
	for _, nodes := range r.Nodes {
		highest = max(highest, rate(0, nodes), rate(1, nodes))
	}
	at := func(store, nodes int) image.Point {
		return image.Pt(
			left+curvesInset+curvesSpan*(nodes-r.Nodes[0])/(r.mostNodes()-r.Nodes[0]),
			chartFloor-int((chartFloor-chartTop)*rate(store, nodes)/highest))
	}
	c.Box("rule", left, chartFloor, curvesWidth, 1)
	for _, nodes := range r.Nodes {
		c.Text("note middle", at(0, nodes).X, chartFloor+18, strconv.Itoa(nodes))
	}
	c.Text("note end", left+curvesWidth, chartFloor+18, "nodes")
	for store := range r.Stores {
		var points []image.Point
		for _, nodes := range r.Nodes {
			p := at(store, nodes)
			points = append(points, p)
			label := p.Add(image.Pt(0, 18))
			if rate(store, nodes) >= rate(1-store, nodes) {
				label = p.Add(image.Pt(-8, -12)) // a rising line passes on the right
			}
			c.Text("small middle "+labelClasses[store], label.X, label.Y, count(rate(store, nodes)))
		}
		c.Curve(markClasses[store], points)
		speedup := times(r.speedup(r.Stores[store].Name, workload, r.mostNodes()))
		c.Text([2]string{"ratio", "note end"}[store], left+curvesWidth, points[len(points)-1].Y+5, speedup)
	}
}

func (r *Report) drawBars(c *results.Canvas) {
	drawHeading(c, barsLeft, plotWidth-margin-barsLeft, "Median latency", "lower is better")
	var highest float64
	for _, s := range r.acrossZones {
		highest = max(highest, s.p50())
	}
	for group, workload := range []string{"get", "put", "txn-get", "txn"} {
		top := panelTop + 28 + group*barsGroup
		title := titles[workload]
		c.Text("value", barsLeft, top, strings.ToUpper(title[:1])+title[1:])
		for i, store := range r.Stores {
			p50 := r.acrossZones[subject{store.Name, zones, workload}].p50()
			length := max(3, int(longestBar*p50/highest))
			y := top + 7 + i*barDistance
			c.Box(markClasses[i], barsLeft, y, length, barHeight)
			c.Text("small "+labelClasses[i], barsLeft+length+6, y+barHeight-2, milliseconds(p50))
		}
	}
}
