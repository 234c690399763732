package scale

import (
	"fmt"
	"image"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
)

const plotTitle = "Scaling with more nodes, and latency across zones"

// The layout of the plot, in pixels.
const (
	plotWidth  = 888
	plotHeight = 420
	margin     = 24
	panelTop   = 116 // the baseline of the panels' headings
	chartTop   = 140
	chartFloor = 346

	curvesWidth = 250
	curvesGap   = 38
	curvesInset = 34  // from the panel's edge to the fewest nodes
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
	c.Text("note", margin, 60,
		fmt.Sprintf("Synced writes and linearizable reads on modelled machines. Median and range of %d runs.", r.Runs))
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
		fmt.Sprintf("Each store is compared with its own rate on %d nodes. Every node gets the same CPU time.", r.Nodes[0]))
	c.Text("note small", barsLeft, plotHeight-22, "Three zones, with round trips of "+r.roundTripText()+".")
	return c.SVG()
}

func drawHeading(c *results.Canvas, left, width int, heading, hint string) {
	c.Box("rule", left, panelTop-24, width, 1)
	c.Text("heading", left, panelTop, heading)
	c.Text("note small end", left+width, panelTop, hint)
}

// speedupAxes maps a number of nodes and a speedup to a point of a panel. Both axes are linear, and the vertical
// one begins at zero, so ideal scaling is a straight line.
type speedupAxes struct {
	left         int
	fewest, most int
	highest      float64
}

func (a speedupAxes) at(nodes int, speedup float64) image.Point {
	x := a.left + curvesInset + curvesSpan*(nodes-a.fewest)/(a.most-a.fewest)
	return image.Pt(x, chartFloor-int((chartFloor-chartTop)*speedup/a.highest))
}

func (r *Report) idealSpeedup() float64 { return float64(r.mostNodes()) / float64(r.Nodes[0]) }

// drawAxes draws the grid and the ideal line of a panel. All panels share one scale.
func (r *Report) drawAxes(c *results.Canvas, left int) speedupAxes {
	axes := speedupAxes{left: left, fewest: r.Nodes[0], most: r.mostNodes(), highest: r.idealSpeedup()}
	for key := range r.byNodes {
		axes.highest = max(axes.highest, slices.Max(r.speedups(key.store, key.workload, key.nodes)))
	}

	for speedup := 1.0; speedup <= axes.highest; speedup++ {
		p := axes.at(axes.fewest, speedup)
		c.Box("track", p.X, p.Y, curvesSpan, 1)
		c.Text("note small", left, p.Y+4, fmt.Sprintf("× %g", speedup))
	}

	c.Box("rule", left, chartFloor, curvesWidth, 1)
	for _, nodes := range r.Nodes {
		c.Text("note middle", axes.at(nodes, 0).X, chartFloor+18, strconv.Itoa(nodes))
	}
	c.Text("note end", left+curvesWidth, chartFloor+18, "nodes")

	ideal := axes.at(axes.most, r.idealSpeedup())
	c.Line("ideal", axes.at(axes.fewest, 1), ideal)
	c.Text("note small end", ideal.X-34, ideal.Y+18, "ideal")
	return axes
}

// drawCurves draws the median speedup of each store over the number of nodes, with the range of all runs.
func (r *Report) drawCurves(c *results.Canvas, left int, workload string) {
	drawHeading(c, left, curvesWidth, titles[workload]+" throughput", "higher is better")
	axes := r.drawAxes(c, left)

	var medians [2]float64 // with the most nodes
	for i, store := range slices.Backward(r.Stores[:]) {
		aside := image.Pt(4*i, 0) // keeps the ranges of the stores apart
		var points []image.Point
		for _, nodes := range r.Nodes {
			ratios := r.speedups(store.Name, workload, nodes)
			medians[i] = bench.Median(ratios)
			points = append(points, axes.at(nodes, medians[i]).Add(aside))

			lowest := axes.at(nodes, slices.Min(ratios))
			highest := axes.at(nodes, slices.Max(ratios))
			c.Line(markClasses[i]+"-curve", lowest.Add(aside), highest.Add(aside))
		}
		c.Curve(markClasses[i], points)
	}

	// The upper label stands above its point and the lower one below, so that they never overlap.
	for i, class := range []string{"ratio", "note end"} {
		y := axes.at(axes.most, medians[i]).Y
		if medians[i] < medians[1-i] {
			y += 12
		}
		c.Text(class, left+curvesWidth, y, fmt.Sprintf("× %.1f", medians[i]))
	}
}

func (r *Report) drawBars(c *results.Canvas) {
	drawHeading(c, barsLeft, plotWidth-margin-barsLeft, "Median latency", "lower is better")
	var highest float64
	for _, s := range r.acrossZones {
		highest = max(highest, slices.Max(s.values((*sample).p50)))
	}
	length := func(ms float64) int { return max(3, int(longestBar*ms/highest)) }

	for group, workload := range []string{"get", "put", "txn-get", "txn"} {
		top := panelTop + 28 + group*barsGroup
		title := titles[workload]
		c.Text("value", barsLeft, top, strings.ToUpper(title[:1])+title[1:])
		for i, store := range r.Stores {
			latencies := r.latencies(store.Name, workload)
			median := bench.Median(latencies)
			y := top + 7 + i*barDistance
			c.Box(markClasses[i], barsLeft, y, length(median), barHeight)

			lowest := image.Pt(barsLeft+length(slices.Min(latencies)), y+barHeight/2)
			slowest := image.Pt(barsLeft+length(slices.Max(latencies)), lowest.Y)
			c.Line("range", lowest, slowest)
			c.Text("small "+labelClasses[i], slowest.X+6, y+barHeight-2, milliseconds(median))
		}
	}
}
