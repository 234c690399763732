package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// restingCluster returns a cluster whose replicas have had nothing to do for two seconds.
func restingCluster(t *testing.T) *cluster {
	t.Helper()
	c := clusterWithGrants(t, 3)
	c.advance(2 * time.Second)
	return c
}

func TestIdleExecutorGroupsNeedTicksOnlyForBeacons(t *testing.T) {
	t.Parallel()
	c := restingCluster(t)
	for range 20 {
		c.advance(25 * time.Millisecond)
		for _, n := range c.sorted() {
			if g := n.group; len(g.schedule.visited) > 0 || g.NextTick() != g.beacons.nextAt {
				t.Fatalf("%s: got %d visits and a tick in %v, want none before the next beacon", n.self.Node, len(g.schedule.visited), g.NextTick().Sub(c.now))
			}
		}
	}

	got := c.nodes["n1"].group.AwakeStatuses(func(s Status) { t.Errorf("got the status of a quiescent replica: %+v", s) })
	if want := (Quiescent{Serving: 1, LogBytes: int64(c.status("n1").LogBytes)}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestRestDoesNotCountAsSilence(t *testing.T) { // C3
	t.Parallel()
	c := restingCluster(t)
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.Message.Kind == Ack }
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.advance(900 * time.Millisecond)
	if len(c.proposed) > 0 {
		t.Fatalf("got %+v before SecondaryTimeout, want no change", c.proposed)
	}
	c.advance(125 * time.Millisecond)
	if len(c.proposed) == 0 {
		t.Fatal("got no change after SecondaryTimeout")
	}
}

func TestQuiescentPrimaryNoticesMissingBeaconReplies(t *testing.T) { // C3
	t.Parallel()
	c := restingCluster(t)
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return from == "n3" && e.Message.Kind == BeaconReplyMessage
	}
	c.advance(time.Second)
	if c.m.Partitions[0].InSync("n3") && len(c.proposed) == 0 {
		t.Fatal("n3 is not removed after SecondaryTimeout")
	}
}

func TestCheckSkippedNoticesMissingWake(t *testing.T) {
	t.Parallel()
	c := restingCluster(t)
	g := c.nodes["n2"].group
	g.replicas[0].scheduleAck(ackWhenSynced)
	if g.CheckSkipped(c.now) == nil {
		t.Fatal("got no error for a quiescent secondary that owes an acknowledgement")
	}
}

func TestReusedListKeepsEarlierList(t *testing.T) {
	t.Parallel()
	for _, want := range [][]int{{1, 2, 3}, {1, 2}, {1, 5, 3}, {1, 2, 3, 4}, {7}} {
		earlier := []int{1, 2, 3}
		l := reusedList[int]{all: earlier}
		for _, v := range want {
			l.add(v)
		}
		if !slices.Equal(l.list(), want) || !slices.Equal(earlier, []int{1, 2, 3}) {
			t.Errorf("got %v and the earlier list %v, want %v and [1 2 3]", l.list(), earlier, want)
		}
	}
}

func TestBackpressureNeedsFrequentTicks(t *testing.T) {
	t.Parallel()
	c := restingCluster(t)
	g := c.nodes["n2"].group
	g.SetBackpressure(c.now, MemoryPressure)
	g.Tick(c.now)
	if next := g.NextTick(); next > c.now {
		t.Errorf("got a tick in %v, want one at once: primaries reject writes until a tick ends the backpressure", next.Sub(c.now))
	}
}

func TestTrimAsksForTick(t *testing.T) {
	t.Parallel()
	c := restingCluster(t)
	g := c.nodes["n2"].group
	g.Trim(0, c.status("n2").Applied)
	if next := g.NextTick(); next > c.now {
		t.Errorf("got a tick in %v, want one at once: the host publishes the size of the logs after a tick", next.Sub(c.now))
	}
}

// starve moves the clock while all nodes are short of CPU: they get a tick every 100 ms, and not when they have planned it.
func (c *cluster) starve(d time.Duration) {
	c.t.Helper()
	const period, tickInterval = 100 * time.Millisecond, 25 * time.Millisecond
	for end := c.now.Add(d); c.now < end; {
		for _, n := range c.sorted() {
			n.group.PlanTick(max(n.group.NextTick(), c.now.Add(tickInterval)))
		}
		c.now = c.now.Add(period)
		for _, n := range c.sorted() {
			if c.now >= n.group.NextTick() {
				n.group.Tick(c.now)
			}
		}
		c.settle()
	}
}

func TestWaitForCPUDoesNotCountAsSilence(t *testing.T) { // C3
	t.Parallel()
	for name, late := range map[string]MessageKind{"entry": Ack, "beacon": BeaconReplyMessage} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := restingCluster(t)
			holdReplies := func() {
				c.hold = func(from partition.NodeID, e Envelope) bool { return from == "n3" && e.Message.Kind == late }
			}
			write := func(tag string) {
				if late == Ack { // without a write the primary rests, and has few ticks
					c.do("n1", c.operation(tag, Put, "k", "v"))
				}
			}

			holdReplies()
			write("late")
			c.starve(2 * time.Second)
			c.deliverHeld(anyMessage)
			c.advance(time.Second)
			if len(c.proposed) > 0 {
				t.Fatalf("got %+v, want no change while the primary is short of CPU too", c.proposed)
			}

			holdReplies()
			write("lost")
			c.advance(1050 * time.Millisecond)
			if len(c.proposed) == 0 {
				t.Fatal("got no change, want the usual timeout once the primary has enough CPU again")
			}
		})
	}
}

func TestPrimaryShortOfCPURemovesSilentSecondary(t *testing.T) { // C3
	t.Parallel()
	c := restingCluster(t)
	c.hold = func(from partition.NodeID, _ Envelope) bool { return from == "n3" }
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.starve(3100 * time.Millisecond) // the primary runs for only a quarter of this time, so maxStretch ends the wait
	if c.m.Partitions[0].InSync("n3") {
		t.Error("n3 is still in sync")
	}
}

func TestWaitForCPUExtendsNoLease(t *testing.T) { // L3
	t.Parallel()
	c := restingCluster(t)
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.Message.Kind == BeaconReplyMessage }
	c.starve(DefaultTimings().Lease)
	c.do("n1", c.operation("get", Get, "k", ""))
	c.wantNoResponse("get")
}
