package replica

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// slowDisks is a cluster with slow disks. A secondary's acknowledgements are delayed by ackDelay.
// The disk of the primary takes that long to sync.
type slowDisks struct {
	*cluster
	primary      partition.NodeID
	ackDelay     map[partition.NodeID]time.Duration
	stallsAt     map[partition.NodeID]time.Duration // these disks stop for 600 ms every 3 s, from this offset on
	delayed      []lateAck
	syncedAt     Time // when the primary's disk last synced
	writes       int
	fewestInSync int
}

type lateAck struct {
	delivery
	arrives Time
}

func newSlowDisks(t *testing.T, n int) *slowDisks {
	t.Helper()
	c := newCluster(t, n)
	c.waitUntilServing("n1")
	s := &slowDisks{cluster: c, primary: "n1", ackDelay: map[partition.NodeID]time.Duration{}, fewestInSync: n}
	c.hold = func(from partition.NodeID, e Envelope) bool { return e.Message.Kind == Ack && s.ackDelay[from] > 0 }
	return s
}

// write moves the clock, with ten writes in each second.
func (s *slowDisks) write(d time.Duration) {
	s.t.Helper()
	for end := s.now.Add(d); s.now < end; {
		s.writes++
		if s.writes%4 == 0 {
			s.do(s.m.Partitions[0].Primary, s.operation(fmt.Sprint("write ", s.writes), Put, "k", "v"))
		}
		s.idle(25 * time.Millisecond)
	}
}

// idle moves the clock without writes.
func (s *slowDisks) idle(d time.Duration) {
	s.t.Helper()
	for end := s.now.Add(d); s.now < end; {
		own := s.nodes[s.primary]
		own.stalled = s.ackDelay[s.primary] > 0 && s.now.Sub(s.syncedAt) < s.ackDelay[s.primary]
		if !own.stalled {
			s.syncedAt = s.now
		}
		for id, offset := range s.stallsAt {
			s.nodes[id].stalled = (time.Duration(s.now)-offset)%(3*time.Second) < 600*time.Millisecond
		}

		s.advance(25 * time.Millisecond)
		for _, h := range s.held {
			s.delayed = append(s.delayed, lateAck{h, s.now.Add(s.ackDelay[h.from.Node])})
		}
		s.held = nil

		s.delayed = slices.DeleteFunc(s.delayed, func(a lateAck) bool {
			if a.arrives > s.now {
				return false
			}
			s.deliver(a.delivery)
			return true
		})
		s.settle()
		s.fewestInSync = min(s.fewestInSync, len(s.m.Partitions[0].Replicas))
	}
}

func (s *slowDisks) inSync(id partition.NodeID) bool { return s.m.Partitions[0].InSync(id) }

func (s *slowDisks) slowNodes() (slow []partition.NodeID) {
	for _, n := range s.sorted() {
		for _, obs := range n.observations {
			if obs.Kind == SlowNode {
				slow = append(slow, obs.Slow)
			}
		}
	}
	return slow
}

func TestSlowReplicaIsRemovedAndReadmitted(t *testing.T) { // C7
	t.Parallel()
	s := newSlowDisks(t, 3)
	s.ackDelay["n3"] = 700 * time.Millisecond
	s.write(8 * time.Second)
	if len(s.proposed) > 0 {
		t.Fatalf("got proposals %+v after 8 s, want none", s.proposed)
	}

	s.write(5 * time.Second)
	if s.inSync("n3") || !slices.Equal(s.slowNodes(), []partition.NodeID{"n3"}) {
		t.Fatalf("got replicas %v, slow nodes %v; want n3 removed and slow", s.m.Partitions[0].Replicas, s.slowNodes())
	}

	s.write(2 * time.Minute)
	if s.inSync("n3") || !slices.Equal(s.nodes["n1"].group.SlowNodes(), []partition.NodeID{"n3"}) {
		t.Fatalf("got n3 in sync %t, slow nodes %v; want it removed while it is slow", s.inSync("n3"), s.nodes["n1"].group.SlowNodes())
	}

	s.ackDelay["n3"] = 0
	s.write(50 * time.Second)
	if s.inSync("n3") {
		t.Fatal("n3 is in sync after 50 s of normal speed, want it after 1 min")
	}

	s.write(15 * time.Second)
	if !s.inSync("n3") || len(s.nodes["n1"].group.SlowNodes()) > 0 {
		t.Fatalf("got n3 in sync %t, slow nodes %v; want true and none", s.inSync("n3"), s.nodes["n1"].group.SlowNodes())
	}
	if len(s.snapshotRequests) > 0 {
		t.Errorf("got snapshot requests %+v, want none: n3 kept its data", s.snapshotRequests)
	}
}

// A process that is stopped most of the time acknowledges quickly in between.
func TestStutteringReplicaIsSlow(t *testing.T) { // C7
	t.Parallel()
	s := newSlowDisks(t, 3)
	for range 20 {
		s.ackDelay["n3"] = 600 * time.Millisecond
		s.write(100 * time.Millisecond)
		s.idle(500 * time.Millisecond)
		s.ackDelay["n3"] = 0
		s.write(200 * time.Millisecond)
	}
	if s.inSync("n3") {
		t.Error("n3 is still in sync")
	}
}

// A disk that stalls is quick most of the time, also while its replica is a learner.
func TestStallingDiskStaysRemoved(t *testing.T) { // C7, C8
	t.Parallel()
	for id, within := range map[partition.NodeID]time.Duration{
		"n3": 35 * time.Second,
		"n1": 70 * time.Second, // the primary hands over, and its successor has not measured it yet
	} {
		s := newSlowDisks(t, 3)
		s.stallsAt = map[partition.NodeID]time.Duration{id: 0}
		s.write(within)
		if s.inSync(id) {
			t.Fatalf("%s is in sync after %v", id, within)
		}

		version := s.m.Version
		s.write(5 * time.Minute)
		if s.m.Version != version {
			t.Errorf("the map changed %d times while %s kept stalling, want no change", s.m.Version-version, id)
		}

		s.stallsAt = nil
		s.nodes[id].stalled = false
		s.write(65 * time.Second)
		if !s.inSync(id) {
			t.Errorf("%s is not in sync 65 s after its last stall", id)
		}
	}
}

func TestDisksThatStallInTurnAreKept(t *testing.T) { // C7, C8
	t.Parallel()
	s := newSlowDisks(t, 3)
	s.stallsAt = map[partition.NodeID]time.Duration{"n1": 0, "n2": time.Second, "n3": 2 * time.Second}
	s.write(2 * time.Minute)
	if len(s.proposed) > 0 {
		t.Errorf("got proposals %+v, want none", s.proposed)
	}
}

// The writes of other partitions have shown that n3 is slow. No write of this partition waits for it.
func TestSlowNodeLeavesPartitionWithRecentWrite(t *testing.T) { // C7
	t.Parallel()
	for idle, wantInSync := range map[time.Duration]bool{5 * time.Second: false, 15 * time.Second: true} {
		s := newSlowDisks(t, 3)
		s.write(time.Second)
		s.idle(idle)
		s.nodes["n1"].group.cfg.DetectSlow = func(Time, AckTimes) (Speeds, []Observation) {
			return Speeds{slow: []Peer{s.nodes["n3"].self}, detections: 1}, nil
		}
		s.idle(time.Second)
		if s.inSync("n3") != wantInSync {
			t.Errorf("%v after the last write: got n3 in sync %t, want %t", idle, s.inSync("n3"), wantInSync)
		}
	}
}

// Without writes a slow replica delays nothing.
func TestIdlePartitionKeepsSlowReplica(t *testing.T) { // C7
	t.Parallel()
	s := newSlowDisks(t, 3)
	s.ackDelay["n3"] = 700 * time.Millisecond
	s.write(time.Second)
	s.idle(time.Minute)
	if len(s.proposed) > 0 {
		t.Errorf("got proposals %+v, want none", s.proposed)
	}
}

func TestSlowReplicaIsKeptAtMinInSync(t *testing.T) { // C7
	t.Parallel()
	s := newSlowDisks(t, 3)
	s.kill("n2")
	s.idle(2 * time.Second)
	s.ackDelay["n3"] = 700 * time.Millisecond
	s.write(30 * time.Second)
	if !s.inSync("n3") || s.fewestInSync < 2 {
		t.Errorf("got n3 in sync %t, at least %d replicas in sync; want true and 2", s.inSync("n3"), s.fewestInSync)
	}
}

// The slow copy may be the only intact one.
func TestDamagedPrimaryKeepsSlowReplica(t *testing.T) { // C7, C9
	t.Parallel()
	s := newSlowDisks(t, 3)
	s.nodes["n1"].group.MarkDamaged(s.now, 0, "a test")
	s.ackDelay["n3"] = 700 * time.Millisecond
	s.write(30 * time.Second)
	if s.fewestInSync < 3 {
		t.Errorf("got proposals %+v, want none", s.proposed)
	}
}

// If the other replicas are slow too, the removal of one does not help.
func TestReplicaAsSlowAsOthersIsKept(t *testing.T) { // C7
	t.Parallel()
	s := newSlowDisks(t, 3)
	s.ackDelay["n2"] = 600 * time.Millisecond
	s.ackDelay["n3"] = 700 * time.Millisecond
	s.write(30 * time.Second)
	if s.fewestInSync < 3 {
		t.Errorf("got proposals %+v, want none", s.proposed)
	}
}

// Two nodes are far from the primary, or have slow disks, but one of them is found slow while it is measured alone.
// Writes wait for the other one anyway, so it must return.
func TestRemovedReplicaReturnsIfOthersAreAsSlow(t *testing.T) { // C7
	t.Parallel()
	s := newSlowDisks(t, 3)
	s.ackDelay["n3"] = 600 * time.Millisecond
	s.write(15 * time.Second)
	if s.inSync("n3") {
		t.Fatal("n3 is in sync, want that it was removed")
	}

	s.ackDelay["n2"] = 500 * time.Millisecond
	s.write(70 * time.Second)
	if !s.inSync("n3") {
		t.Error("n3 is out of sync, want that it has returned")
	}
	if s.fewestInSync < 2 {
		t.Errorf("got %d replicas in sync, want never fewer than two", s.fewestInSync)
	}
}

// Of three disks, the primary's and one other are slow. Writes would wait for the other one at any primary.
func TestTwoSlowDisksOfThreeChangeNothing(t *testing.T) { // C7, C8
	t.Parallel()
	s := newSlowDisks(t, 3)
	s.ackDelay["n1"] = 700 * time.Millisecond
	s.ackDelay["n2"] = 700 * time.Millisecond
	s.write(40 * time.Second)
	if len(s.proposed) > 0 {
		t.Errorf("got proposals %+v, want none", s.proposed)
	}
}

func TestPrimaryWithSlowDiskHandsOver(t *testing.T) { // C8
	t.Parallel()
	s := newSlowDisks(t, 3)
	s.ackDelay["n1"] = 700 * time.Millisecond
	s.write(8 * time.Second)
	if len(s.proposed) > 0 {
		t.Fatalf("got proposals %+v after 8 s, want none", s.proposed)
	}

	s.write(6 * time.Second)
	if s.m.Partitions[0].Primary == "n1" || !s.nodes["n1"].group.hasSlowDisk() {
		t.Fatalf("primary is %s, n1's disk is slow: %t; want another primary, and true", s.m.Partitions[0].Primary, s.nodes["n1"].group.hasSlowDisk())
	}
	for _, c := range s.proposed {
		if c.Proposer == "n1" && len(c.Replicas) < 3 {
			t.Errorf("got proposal %+v of n1, want no removal", c)
		}
	}
}

// n2 and n3 are equally distant. If the writes single out one of them, both are reported. A slow disk of n1 itself says
// nothing about them.
func TestDistantNodesAreReportedTogether(t *testing.T) {
	t.Parallel()
	for slow, want := range map[partition.NodeID][]partition.NodeID{"n3": {"n2", "n3"}, "n1": {"n1"}} {
		s := newSlowDisks(t, 3)
		s.hold = func(from partition.NodeID, e Envelope) bool {
			return e.Message.Kind == BeaconReplyMessage && s.ackDelay[from] > 0
		}
		group := s.nodes["n1"].group
		group.cfg.DetectSlow = func(Time, AckTimes) (Speeds, []Observation) {
			return Speeds{slow: []Peer{s.nodes[slow].self}, detections: 1}, nil
		}

		s.ackDelay["n2"] = 300 * time.Millisecond
		s.ackDelay["n3"] = 300 * time.Millisecond
		s.idle(12 * time.Second)
		if got := group.SlowNodes(); !slices.Equal(got, want) {
			t.Errorf("writes find %s slow: got the slow nodes %v, want %v", slow, got, want)
		}

		clear(s.ackDelay)
		s.idle(30 * time.Second)
		if got := group.SlowNodes(); !slices.Equal(got, want) {
			t.Errorf("writes find %s slow: got the slow nodes %v soon after the delay, want %v", slow, got, want)
		}
	}
}

// The quick node has left. All disks that remain are slow, so no other primary would help.
func TestNodeThatLeftMakesNoOtherSlow(t *testing.T) {
	t.Parallel()
	s := newSlowDisks(t, 3)
	s.ackDelay["n1"] = 200 * time.Millisecond
	s.ackDelay["n2"] = 200 * time.Millisecond
	s.write(3 * time.Second)
	s.kill("n3")
	s.write(30 * time.Second)
	if got := s.slowNodes(); len(got) > 0 {
		t.Errorf("got slow nodes %v, want none", got)
	}
}

// detectSlow runs the detector of n1 for an hour, and returns its findings. took returns the time of a node in a
// second, or zero if the node is not measured then. n1 is node 1.
func detectSlow(nodes int, took func(second, node int) time.Duration) (findings []string) {
	peer := func(node int) Peer { return Peer{Node: partition.NodeID(fmt.Sprint("n", node))} }
	d := NewSlowDetector(peer(1), DefaultTimings())
	for second := 1; second <= 3600; second++ {
		var times AckTimes
		for node := 1; node <= nodes; node++ {
			if t := took(second, node); t > 0 {
				times.add(peer(node), t)
			}
		}
		_, observations := d.Update(NoTime.Add(time.Duration(second)*time.Second), times)
		for _, o := range observations {
			findings = append(findings, fmt.Sprintf("%s after %d s", o.Slow, second))
		}
	}
	return findings
}

// stallIf returns the time of a disk that stalls, or of one that does not.
func stallIf(isStalled bool) time.Duration {
	if isStalled {
		return 600 * time.Millisecond
	}
	return 2 * time.Millisecond
}

func TestSlowDetector(t *testing.T) { // C7, C8
	t.Parallel()
	for name, test := range map[string]struct {
		nodes int
		took  func(second, node int) time.Duration
		want  []string
	}{
		"always slow":               {3, func(_, n int) time.Duration { return stallIf(n == 3) }, []string{"n3 after 10 s"}},
		"a stall every 3 s":         {3, func(s, n int) time.Duration { return stallIf(n == 3 && s%3 == 0) }, []string{"n3 after 30 s"}},
		"own disk stalls every 5 s": {3, func(s, n int) time.Duration { return stallIf(n == 1 && s%5 == 0) }, []string{"n1 after 50 s"}},
		"a stall every 6 s":         {3, func(s, n int) time.Duration { return stallIf(n == 3 && s%6 == 0) }, nil},
		"all stall in turn":         {3, func(s, n int) time.Duration { return stallIf((s+n)%3 == 0) }, nil},
		"three of twelve stall": {
			12, func(s, n int) time.Duration { return stallIf(n > 9 && s%3 == 0) }, []string{"n10 after 30 s", "n11 after 30 s", "n12 after 30 s"},
		},
		"the others stall seldom": {
			3, func(s, n int) time.Duration { return stallIf((n == 3 && s%3 == 0) || s%50 == n) }, []string{"n3 after 42 s"},
		},
		"slow, steady and slow again": {
			3, func(s, n int) time.Duration { return stallIf(n == 3 && (s <= 20 || s > 100)) }, []string{"n3 after 10 s", "n3 after 110 s"},
		},
		"the quick nodes are no longer measured": {12, func(s, n int) time.Duration {
			if s > 60 && n > 3 {
				return 0
			}
			return stallIf(s > 60)
		}, nil},
	} {
		if got := detectSlow(test.nodes, test.took); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

// On a busy machine, each process stalls at random, and is quick in between.
func TestEqualRandomStallsMakeNoNodeSlow(t *testing.T) { // C7, C8
	t.Parallel()
	for _, nodes := range []int{3, 12} {
		for _, percent := range []int{1, 3, 10, 30, 60} {
			random := rand.New(rand.NewPCG(uint64(nodes), uint64(percent)))
			got := detectSlow(nodes, func(int, int) time.Duration {
				if random.IntN(100) < percent {
					return time.Duration(random.ExpFloat64() * float64(300*time.Millisecond))
				}
				return 2 * time.Millisecond
			})
			if len(got) > 0 {
				t.Errorf("%d nodes stall in %d %% of the seconds: got %q, want no slow node", nodes, percent, got)
			}
		}
	}
}
