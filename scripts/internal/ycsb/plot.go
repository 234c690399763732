package ycsb

import (
	"cmp"
	"fmt"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
)

// The layout of the plot, in pixels.
const (
	plotWidth   = 888
	margin      = 24
	headHeight  = 124
	footHeight  = 44
	rowHeight   = 34
	groupGap    = 10
	barHeight   = 11
	barDistance = 13
	barsLeft    = 304
)

// The styles of the builds.
var (
	barClasses   = []string{"build", "old"}
	labelClasses = []string{"small heading", "small note"}
)

// column shows one figure of all results, on one scale.
type column struct {
	heading, hint string
	left, width   int
	value         func(*Result) float64
	format        func(float64) string
	limit         float64 // the value at the full width; 0: the highest value
}

var columns = []column{
	{heading: "Operations a second", left: barsLeft, width: 156, hint: "longer is better", value: (*Result).rate, format: count},
	{
		heading: "Share of the disk's limit",
		left:    524,
		width:   124,
		hint:    "at 100 %, the disk sets the rate",
		value:   func(r *Result) float64 { return r.Utilization },
		format:  percent,
		limit:   1,
	},
	{heading: "p99 of a cached key", left: 718, width: 86, hint: "shorter is better", value: (*Result).cachedP99, format: milliseconds},
}

// startsGroup reports whether a row is the first of its workload.
func (r *Report) startsGroup(i int) bool { return i == 0 || r.rows[i].Name != r.rows[i-1].Name }

// plot returns an SVG image with a row for each workload and distribution.
func (r *Report) plot() string {
	var tops []int
	bottom := headHeight
	for i := range r.rows {
		if r.startsGroup(i) {
			bottom += groupGap
		}
		tops = append(tops, bottom)
		bottom += rowHeight
	}
	c := results.NewCanvas(plotWidth, bottom+footHeight, "YCSB with more data than memory")
	r.drawHead(c)
	for i, row := range r.rows {
		baseline := tops[i] + 17
		if r.startsGroup(i) {
			c.Box("rule", margin, tops[i]-groupGap, plotWidth-2*margin, 1)
			c.Text("heading", margin, baseline, row.Name)
			c.Text("value", margin+36, baseline, row.description)
		}
		c.Text("note small end", barsLeft-8, baseline, row.distribution.String())
	}
	for _, column := range columns {
		r.drawColumn(c, column, tops)
	}
	c.Text("note", margin, bottom+footHeight-20,
		fmt.Sprintf("A list reads 50 keys on average. TTL has a fixed rate of %d inserts a second.", churnRate))
	return c.SVG()
}

func (r *Report) drawHead(c *results.Canvas) {
	spec := machine.Rented
	c.Text("title", margin, 38, fmt.Sprintf("YCSB with more data than memory, on a disk of %s IOPS", count(float64(spec.IOPS))))
	c.Text("note", margin, 60, fmt.Sprintf("%s with %d MiB of memory, %s values of %d bytes, %d connections. An I/O takes %.1f ms.",
		english.Plural(r.Nodes, "node", ""), spec.Memory>>20, count(float64(r.Dataset.Keys)), valueSize, connections, spec.Latency.Seconds()*1000))
	for i, b := range r.Dataset.Builds() {
		left := margin + 96*i
		c.Box(barClasses[i], left, headHeight-20, barHeight, barHeight)
		c.Text("value", left+barHeight+6, headHeight-10, b.Name)
	}
}

func (r *Report) drawColumn(c *results.Canvas, of column, tops []int) {
	c.Text("heading", of.left, headHeight-26, of.heading)
	c.Text("note small", of.left, headHeight-10, of.hint)
	var highest float64
	for _, row := range r.rows {
		for _, result := range row.results {
			highest = max(highest, of.value(result))
		}
	}
	scale := float64(of.width) / cmp.Or(of.limit, highest, 1)
	for i, row := range r.rows {
		for build, result := range row.results {
			top := tops[i] + build*barDistance + (len(barClasses)-len(row.results))*barDistance/2
			length := max(2, int(scale*of.value(result)))
			labelAt := length
			if of.limit > 0 {
				c.Box("track", of.left, top, of.width, barHeight)
				labelAt = of.width
			}
			c.Box(barClasses[build], of.left, top, length, barHeight)
			c.Text(labelClasses[build], of.left+labelAt+6, top+barHeight-1, of.format(of.value(result)))
		}
	}
}
