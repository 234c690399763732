package state

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// eventFixture applies commands to a cluster, one each second, and compares their events.
type eventFixture struct {
	*cluster
	last uint64 // the last event that was compared
}

// newEventFixture returns a cluster of four nodes, whose partitions have their replicas on n1, the primary, n2 and n3.
func newEventFixture(t *testing.T, partitions int) *eventFixture {
	t.Helper()
	c := newCluster(t, partition.Settings{Partitions: partitions, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3}, 4)
	var place PlacePartitions
	for id := range partition.ID(partitions) {
		place.Configurations = append(place.Configurations,
			partition.Configuration{ID: id, Epoch: 1, Lineage: 7, MinInSync: 2, Primary: "n1", Replicas: replicas(1, 2, 3)})
	}
	c.mustApply(place)
	c.mustApply(ConfirmReplicas{Nodes: replicas(1, 2, 3, 4)})
	return &eventFixture{cluster: c, last: c.m.LastEvent()}
}

// wantEvents applies a command, and wants these new events, each as "kind severity subject: text [took] [code]".
func (s *eventFixture) wantEvents(c Command, want ...string) {
	s.t.Helper()
	s.index++
	if r := s.m.ApplyAt(s.index, access.Time(1000*s.index), c); r.Err != nil {
		s.t.Fatalf("%T: %v", c, r.Err)
	}

	var got []string
	for _, e := range s.m.Events() {
		if e.ID <= s.last {
			continue
		}
		line := fmt.Sprintf("%s %s %s: %s", e.Kind, e.Severity, e.Subject, e.Text)
		if e.Took != 0 {
			line += fmt.Sprintf(" [%v]", e.Took)
		}
		if e.Code != "" {
			line += " [" + e.Code + "]"
		}
		got = append(got, line)
		s.last = e.ID
	}

	if !reflect.DeepEqual(got, want) {
		s.t.Errorf("%T: got\n%s\nwant\n%s", c, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// change returns the same change for a range of partitions.
func (s *eventFixture) change(from, to partition.ID, reason string, primary partition.NodeID, set ...int) ChangePartitions {
	var c ChangePartitions
	for id := from; id < to; id++ {
		cur := s.partition(id)
		one := partition.Change{Partition: id, Epoch: cur.Epoch, Primary: primary, Replicas: replicas(set...), Proposer: cur.Primary, Reason: reason}
		for _, i := range set {
			if n, _ := s.m.Map().Node(node(i).ID); !cur.InSync(n.ID) {
				one.Promoted = append(one.Promoted, partition.Promoted{Node: n.ID, Incarnation: n.Incarnation()})
			}
		}
		c.Changes = append(c.Changes, one)
	}
	return c
}

func byAnna(id string, c Command) AdminCommand {
	return AdminCommand{ID: id, Command: c, Operator: "token/anna"}
}

func TestEventsOfFailureAndReturn(t *testing.T) {
	t.Parallel()
	s := newEventFixture(t, 1024)
	down := Condition{Kind: NodeDown, Subject: "n1", IncarnationNumber: 1, Text: "Suspected: silent"}
	fail := FailNode{
		Node:              "n1",
		IncarnationNumber: 1,
		Changes:           s.change(0, 1024, "silent", "n2", 2, 3).Changes,
		Suspicion:         &down,
		Silence:           1400 * time.Millisecond,
	}

	s.wantEvents(fail,
		"node warning n1: Suspected: silent [node-down]",
		"failover warning n1: 1024 partitions have a new primary. Reason: n1 has failed [1.4s]",
		"replica warning n1: 1024 replicas are out of sync. Reason: n1 has failed")
	s.wantEvents(fail)
	s.wantEvents(RecordEvents{Begun: []Condition{down}})

	s.wantEvents(s.nextIncarnation(1), "restart info n1: Restarted [3s]")
	s.wantEvents(RecordEvents{Begun: []Condition{down}}) // the leader has looked before the restart
	s.wantEvents(s.change(0, 1000, "", "n2", 1, 2, 3))
	s.wantEvents(s.change(1000, 1024, "", "n2", 1, 2, 3), "replica info n1: All its replicas are in sync again [6s]")

	// Primaries propose one after the other.
	s.wantEvents(s.change(0, 1, "slow", "n2", 1, 2))
	s.wantEvents(s.change(1, 5, "slow", "n2", 1, 2))
	s.wantEvents(RecordEvents{}, "replica warning n3: 5 replicas are out of sync. Reason: slow")
	s.wantEvents(FailNode{Node: "n2", IncarnationNumber: 1, Changes: s.change(5, 6, "", "n1", 1, 3).Changes},
		"restart info n2: 1 partition was handed over. Reason: n2 is shutting down",
		"replica info n2: 1 replica is out of sync. Reason: n2 is shutting down")
}

func TestEventsOfMoves(t *testing.T) {
	t.Parallel()
	s := newEventFixture(t, 4)
	s.wantEvents(byAnna("a", SetMembership{Node: "n3", Membership: partition.Draining}), "node info n3: Draining, by token/anna")

	begin := BeginMoves{Version: s.m.Map().Version}
	for id := range partition.ID(4) {
		begin.Moves = append(begin.Moves, partition.Move{Partition: id, From: "n3", To: "n4", Reason: "n3 is draining"})
	}
	s.wantEvents(begin)
	s.wantEvents(EndMoves{Moves: []MoveEnd{{Partition: 3, StartVersion: s.index, Cancel: true, Reason: "no progress"}}})
	s.wantEvents(s.change(0, 3, "", "n1", 1, 2, 3, 4))
	s.wantEvents(s.change(0, 3, "", "n1", 1, 2, 4))
	s.wantEvents(RecordEvents{},
		"move info n4: 4 moves of replicas to n4 begun. Reason: n3 is draining",
		"move info partition-3: Move of a replica from n3 to n4 cancelled. Reason: no progress [1s]",
		"move info n4: 3 moves of replicas to n4 completed [3s]")

	s.wantEvents(s.beginMove(partition.Move{Partition: 0, Primary: "n2"}))
	start := s.index
	s.wantEvents(s.change(0, 1, "", "n2", 1, 2, 4))
	s.wantEvents(EndMoves{Moves: []MoveEnd{{Partition: 0, StartVersion: start}}})
	s.wantEvents(RecordEvents{}, "move info partition-0: Move of the primary to n2 begun", "move info partition-0: Move of the primary to n2 completed [2s]")

	s.wantEvents(s.beginMove(partition.Move{Partition: 3, From: "n3"}))
	s.wantEvents(s.change(3, 4, "", "n1", 1, 2),
		"move info partition-3: Removal of the replica on n3 begun", "move info partition-3: Removal of the replica on n3 completed [1s]",
		"node info n3: Drained: it has no replicas [11s]")

	if l := s.m.bookkeeping.Events; len(l.MoveStarts)+len(l.Conditions) > 0 {
		t.Errorf("got %+v and %+v, want nothing remembered", l.MoveStarts, l.Conditions)
	}
}

func TestEventsOfOperators(t *testing.T) {
	t.Parallel()
	s := newEventFixture(t, 1)
	weight := byAnna("a", SetWeight{Node: "n4", Weight: 2})
	s.wantEvents(weight, "setting info n4: Weight changed from 1 to 2, by token/anna")
	s.wantEvents(weight)
	s.wantEvents(byAnna("b", SetWeight{Node: "n9", Weight: 2}))
	s.wantEvents(byAnna("c", SetRebalance{Change: partition.RebalanceChange{Paused: new(true), Throttle: new(int64(32 << 20))}}),
		"setting info moves: Paused. Throttle changed from 8 MiB/s to 32 MiB/s, by token/anna")
	s.wantEvents(byAnna("d", ChangeRBACPolicy{Change: access.CreateToken{Token: access.Token{ID: "k3", Role: "viewer", Secret: access.Hash{1}}}}),
		"rbac info token k3: Created with role viewer, by token/anna")
	s.wantEvents(AdminCommand{ID: "e", Node: "c3", Unfinished: true, RemovedStore: 5})
	s.wantEvents(AdminCommand{ID: "e", Node: "c3", Operator: "token/anna", Event: "Removed"}, "coordinator info c3: Removed, by token/anna")
	s.wantEvents(AdminCommand{ID: "f", Node: "c3", Unfinished: true})
	s.wantEvents(AdminCommand{ID: "f", Node: "c3", Event: "Added"}, "coordinator info c3: Added")
	s.wantEvents(RegisterNode{Node: node(5)}, "node info n5: Joined")

	restart := s.nextIncarnation(3)
	restart.Replicas[0] = partition.StoredReplica{}
	s.wantEvents(restart, "restart info n3: Restarted",
		"replica warning n3: 1 replica is corrupt or missing after the restart, and will be copied again [corrupt-replica]",
		"replica warning n3: 1 replica is out of sync. Reason: n3 has restarted")
	s.wantEvents(byAnna("g", s.removeLostNode("n1")), "node warning n1: Removed with its disk: its replicas are given up, by token/anna",
		"failover critical n1: 1 partition has no primary. Reason: n1 was removed")
	s.wantEvents(byAnna("h", s.unsafeRecoverPartition("n3", 9)),
		"recovery critical partition-0: Recovered on n3, with possible loss of acknowledged writes, by token/anna",
		"replica info n3: All its replicas are in sync again [2s]")
	s.wantEvents(ReportForeignMap{Stamp: partition.Stamp{Version: 1000}},
		"recovery critical cluster: The map is frozen until holdfast recover map: the coordinators have an old one")
	elected := RecordEvents{Election: Election{Leader: "c1", Term: 3, Leaderless: time.Second}}
	s.wantEvents(elected, "coordinator info c1: Elected leader in term 3 [1s]")
	s.wantEvents(elected)
}

func TestEndOfFindingIsDatedByItsEnd(t *testing.T) {
	t.Parallel()
	const began, reported = 100_000, 190_000
	for version, want := range map[partition.ClusterVersion]access.Time{
		partition.ClusterVersion5: reported, // as release 0.8.0 applies the command
		partition.ClusterVersion6: reported - 60_000,
	} {
		m := New()
		settings := partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1}
		m.ApplyAt(1, began, CreateCluster{ClusterID: "c", Application: "holdfast", Settings: settings, ClusterVersion: version})
		m.ApplyAt(2, began, RecordEvents{Begun: []Condition{{Kind: FindingWarning, Subject: "requests-fail", Text: "Requests fail"}}})
		m.ApplyAt(3, reported, RecordEvents{Ended: []ConditionEnd{{Kind: FindingWarning, Subject: "requests-fail", Ago: time.Minute}}})

		events := m.Events()
		if end := events[len(events)-1]; end.Time != want || end.Took != 30*time.Second {
			t.Errorf("cluster version %d: got %+v, want the time %d and a duration of 30s", version, end, want)
		}
	}
}

func TestEventsAreLimited(t *testing.T) {
	t.Parallel()
	s := newEventFixture(t, 1)
	before := s.m.Map()
	rare := len(s.m.Events())
	flap := RecordEvents{
		Ended: []ConditionEnd{{Kind: KeyHot, Subject: "n1"}},
		Begun: []Condition{{Kind: KeyHot, Subject: "n1", IncarnationNumber: 1, Text: strings.Repeat("\x1b[2J", 1000), Partitions: make([]partition.ID, 1000)}},
	}

	for range MaxEvents {
		s.mustApply(flap)
	}
	events := s.m.Events()
	newest := events[len(events)-1]
	if len(events) != MaxEvents {
		t.Fatalf("got %d events, want %d", len(events), MaxEvents)
	}
	if events[rare-1].Kind == "load" {
		t.Errorf("got %+v as event %d, want the last of the rare ones", events[rare-1], rare-1)
	}
	if got, want := newest.ID-events[rare].ID, uint64(MaxEvents-rare-1); got != want {
		t.Errorf("the IDs of the other events span %d, want %d: only the newest ones", got, want)
	}

	if len(newest.Text) != maxEventText {
		t.Errorf("got a text of %d bytes, want %d", len(newest.Text), maxEventText)
	}
	if strings.Contains(newest.Text, "\x1b") {
		t.Errorf("got the text %q, want one without escape characters", newest.Text)
	}
	if len(newest.Partitions) != maxEventPartitions {
		t.Errorf("got %d partitions in the event, want %d", len(newest.Partitions), maxEventPartitions)
	}

	var rejected RecordEvents
	for i := range 100 {
		rejected.Begun = append(rejected.Begun, Condition{Kind: ProcessRejected, Subject: fmt.Sprint("x", i), Text: "Rejected"})
	}
	s.mustApply(rejected)
	if n := len(s.m.EventState().Conditions); n != 1+maxRejected || s.m.Map() != before {
		t.Errorf("got %d conditions and map %d, want %d and still map %d", n, s.m.Map().Version, 1+maxRejected, before.Version)
	}

	restored, err := Restore(s.m.Snapshot())
	if err != nil || !reflect.DeepEqual(restored.Events(), s.m.Events()) {
		t.Errorf("the snapshot has other events: %v", err)
	}
}

// A reader that asks for what follows an ID of the lost history misses nothing.
func TestEventIDsRiseOverRestore(t *testing.T) {
	t.Parallel()
	s := newEventFixture(t, 1)
	backup := s.m.Snapshot()
	index := s.index
	for i := range uint32(5) {
		s.wantEvents(SetWeight{Node: "n1", Weight: partition.Weight(i + 2)}, fmt.Sprintf("setting info n1: Weight changed from %d to %d", i+1, i+2))
	}

	restored, err := Restore(backup)
	if err != nil {
		t.Fatal(err)
	}
	restored.ApplyAt(index+1, access.Time(1000*(s.index+1)), ReportRestore{LastEntry: RaftPosition{Term: 1, Index: index}, Term: 2})
	if restored.LastEvent() <= s.last {
		t.Errorf("got ID %d, want one above %d", restored.LastEvent(), s.last)
	}
}

func TestHashLeavesOutOnlyWording(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change  func(b *bookkeeping)
		differs bool
	}{
		"text of an event":    {func(b *bookkeeping) { b.Events.Events[0].Text = "other" }, false},
		"texts of a batch":    {func(b *bookkeeping) { b.Events.Batches[0] = eventBatch{Code: "a", Many: "b", Event: Event{Text: "c"}} }, false},
		"text of a rejection": {func(b *bookkeeping) { b.Operations[0].Rejected = "other" }, false},
		"kind of an event":    {func(b *bookkeeping) { b.Events.Events[0].Kind = "other" }, true},
		"size of a batch":     {func(b *bookkeeping) { b.Events.Batches[0].Count++ }, true},
		"code of a batch":     {func(b *bookkeeping) { b.Events.Batches[0].Code = "other" }, true},
		"no rejection":        {func(b *bookkeeping) { b.Operations[0].Rejected = "" }, true},
	} {
		m := newEventFixture(t, 1).m
		m.bookkeeping.Operations = []OperationRecord{{Rejected: "no"}}
		m.bookkeeping.Events.Batches = []eventBatch{{Code: "a"}}

		snapshot := m.Snapshot()
		before := m.Hash()
		if !bytes.Equal(m.Snapshot(), snapshot) {
			t.Error("Hash has changed the state")
		}

		test.change(&m.bookkeeping)
		if (m.Hash() != before) != test.differs {
			t.Errorf("%s: the hash differs: got %t, want %t", name, !test.differs, test.differs)
		}
	}
}

// A snapshot of a release with other wording may hold an open batch. The next command must continue that batch.
func TestRewordedBatchContinues(t *testing.T) {
	t.Parallel()
	s := newEventFixture(t, 2)
	s.m.bookkeeping.Events.Batches = []eventBatch{{
		Code: "out-of-sync", Count: 1, Many: "replicas lag",
		Event: Event{Kind: "replica", Severity: severityWarning, Subject: "n3", Text: "1 replica lags"},
	}}
	s.wantEvents(s.change(1, 2, "slow", "n1", 1, 2))
	s.wantEvents(RecordEvents{}, "replica warning n3: 2 replicas lag")
}

func TestFindingThatGetsWorseKeepsItsStart(t *testing.T) {
	t.Parallel()
	var l eventLog
	for _, kind := range []ConditionKind{FindingInfo, FindingCritical} {
		l.Now += 1000
		l.begin(&partition.Map{}, Condition{Kind: kind, Subject: "no-space", Text: "Full"})
	}

	if len(l.Conditions) != 1 {
		t.Fatalf("got conditions %+v, want one", l.Conditions)
	}
	if got := l.Conditions[0].Since; got != 1000 {
		t.Errorf("got the start %d, want the first one, 1000", got)
	}
	if len(l.Events) != 2 {
		t.Fatalf("got events %+v, want two", l.Events)
	}
	if got := l.Events[1].Severity; got != severityCritical {
		t.Errorf("got severity %v in the second event, want %v", got, severityCritical)
	}
}
