package status

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// These are the clock offsets that cause a note and a warning. NTP stays well below both.
const (
	skewNote    = 100 * time.Millisecond
	skewWarning = time.Second
)

// clusterTime returns the median of the servers' wall clocks, by which the credentials of clients expire.
func (f *facts) clusterTime() time.Time { return f.now.Add(-f.clockOffset) }

// skewedClock is the wall clock of a server that differs from the cluster time.
type skewedClock struct {
	server, machine string
	offset          time.Duration
}

func (c skewedClock) describe() string {
	owner := c.server
	if c.machine != "" {
		owner += " on machine " + c.machine
	}

	amount := duration(c.offset.Abs().Round(time.Second))
	if c.offset.Abs() < 10*time.Second {
		amount = fmt.Sprintf("%.2f s", c.offset.Abs().Seconds())
	}

	direction := "ahead"
	if c.offset < 0 {
		direction = "behind"
	}
	return fmt.Sprintf("The clock of %s is %s %s.", owner, amount, direction)
}

// skewedClocks returns the clocks that warrant a finding, worst first, and the nodes that they belong to.
func (d *diagnosis) skewedClocks() (clocks []skewedClock, nodes []partition.NodeID) {
	toDuration := func(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }
	for i := range d.out.Nodes {
		n := &d.out.Nodes[i]
		r := d.nodeReport(n.ID)
		if r == nil {
			continue
		}
		if offset := toDuration(r.ClockOffset); offset.Abs() >= skewNote {
			clocks = append(clocks, skewedClock{server: "node " + string(n.ID), machine: n.Machine, offset: offset})
			nodes = append(nodes, n.ID)
		}
	}

	for _, r := range reportsOf(d.coordinators) {
		if offset := toDuration(r.ClockOffset); offset.Abs() >= skewNote {
			clocks = append(clocks, skewedClock{server: "coordinator " + r.ID, machine: r.Machine, offset: offset})
		}
	}

	slices.SortStableFunc(clocks, func(a, b skewedClock) int { return cmp.Compare(b.offset.Abs(), a.offset.Abs()) })
	return clocks, nodes
}

// checkClocks reports the servers whose wall clocks differ from the cluster time.
func (d *diagnosis) checkClocks() {
	clocks, nodes := d.skewedClocks()
	if len(clocks) == 0 {
		return
	}

	f := Finding{
		Code:     "clock-skew",
		Severity: Info,
		Nodes:    nodes,
		Runbook:  "A clock is wrong",
		Title:    clocks[0].describe(),
		Detail: sentences(each(clocks[1:], skewedClock.describe),
			"The reference is the median of all servers' clocks."),
		ToDo: "Check the machine's time synchronization with `timedatectl`. No restart is needed.",
		Wait: "The server keeps working, and uses the median for TIME, absolute expiries and tokens.",
		Risk: "If other servers stop, the wrong clock may become the median. TLS and logs use it already.",
	}
	if clocks[0].offset.Abs() >= skewWarning {
		f.Severity = Warning
	}
	d.add(f)
}
