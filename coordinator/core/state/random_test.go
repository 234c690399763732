package state

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// drawCommand draws a command. It is often valid for the map, and often not.
func drawCommand(t *rapid.T, m *partition.Map) Command {
	switch rapid.IntRange(0, 30).Draw(t, "command") {
	case 30: // a resignation
		c := partition.Change{Partition: drawID(t)}
		c.Epoch = drawEpoch(t, m, c.Partition)
		return ChangePartitions{Changes: []partition.Change{c}}
	case 29:
		l := AcceptedLog{Partition: drawID(t), Node: drawNode(t)}
		l.Epoch = drawEpoch(t, m, l.Partition)
		return AcceptLogs{Logs: []AcceptedLog{l}}
	case 27:
		l := Loss{Partition: drawID(t), Node: drawNode(t), Primary: drawNode(t)}
		l.Epoch = drawEpoch(t, m, l.Partition)
		return LoseReplicas{Losses: []Loss{l}}
	case 24:
		return ChangeSettings{Change: partition.SettingsChange{ReplicationFactor: new(rapid.IntRange(0, 4).Draw(t, "factor"))}}
	case 25:
		return ChangeSettings{Change: partition.SettingsChange{MinInSync: new(rapid.IntRange(0, 3).Draw(t, "min-in-sync"))}}
	case 26:
		return AdjustMinInSync{Partitions: []partition.ID{drawID(t), drawID(t), drawID(t)}}
	case 23:
		kind := func() ConditionKind { return ConditionKind(rapid.IntRange(0, int(draining)+1).Draw(t, "condition")) }
		return RecordEvents{
			Begun: []Condition{{Kind: kind(), Subject: string(drawNode(t)), IncarnationNumber: 1, Text: "fault", Partitions: []partition.ID{drawID(t)}}},
			Ended: []ConditionEnd{{Kind: kind(), Subject: string(drawNode(t))}},
		}
	case 0, 1, 2:
		return drawRegister(t, m)
	case 3:
		r := RecoverPartition{Partition: drawID(t), Node: drawNode(t)}
		r.Epoch = drawEpoch(t, m, r.Partition)
		return r
	case 4:
		r := UnsafeRecoverPartition{Partition: drawID(t), Node: drawNode(t), Lineage: rapid.Uint32Range(0, 9).Draw(t, "lineage")}
		r.Epoch = drawEpoch(t, m, r.Partition)
		return r
	case 5:
		n, _ := m.Node(drawNode(t))
		if n == nil {
			return ConfirmReplicas{}
		}
		return ConfirmReplicas{Nodes: []partition.Replica{{Node: n.ID, Store: n.Store}}}
	case 6:
		f := FailNode{Node: drawNode(t), Changes: drawChanges(t, m)}
		if n, known := m.Node(f.Node); known {
			f.IncarnationNumber = n.IncarnationNumber
		}
		return f
	case 7:
		a := SetMembership{Node: drawNode(t), Membership: partition.Membership(rapid.IntRange(0, 3).Draw(t, "membership"))}
		if n, known := m.Node(a.Node); known && rapid.Bool().Draw(t, "start") {
			a.Store = n.Store
			a.IncarnationNumber = n.IncarnationNumber + rapid.Uint64Range(0, 1).Draw(t, "incarnation")
		}
		return a
	case 16:
		a := AdminCommand{
			ID:         rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "operation"),
			Unfinished: rapid.Bool().Draw(t, "unfinished"),
			Node:       drawNode(t),
		}
		inner := drawCommand(t, m)
		if rapid.Bool().Draw(t, "command inside") {
			if _, again := inner.(AdminCommand); !again {
				a.Command = inner
			}
		}
		return a
	case 14:
		return SetWeight{Node: drawNode(t), Weight: partition.Weight(rapid.IntRange(0, 3).Draw(t, "weight")) / 2}
	case 15:
		r := partition.RebalanceSettings{Paused: rapid.Bool().Draw(t, "paused"), MaxConcurrentMoves: rapid.IntRange(0, 3).Draw(t, "moves")}
		return SetRebalance{Change: partition.RebalanceChange{Paused: &r.Paused, MaxConcurrentMoves: &r.MaxConcurrentMoves}}
	case 8:
		r := RemoveNode{Node: drawNode(t), DiskLost: rapid.Bool().Draw(t, "lost"), LiveNodes: []partition.NodeID{drawNode(t), drawNode(t)}}
		if n, known := m.Node(r.Node); known {
			r.Store = n.Store
			r.IncarnationNumber = n.IncarnationNumber
			r.Membership = n.Membership
		}
		return r
	case 20:
		s := SetMetadata{
			Node:     drawNode(t),
			Metadata: map[string]string{"role": rapid.SampledFrom([]string{"a", "b"}).Draw(t, "role")},
			Revision: rapid.Uint64Range(0, 3).Draw(t, "revision"),
		}
		if n, known := m.Node(s.Node); known {
			s.Store = n.Store
			s.Incarnation = n.Incarnation()
		}
		return s
	case 13:
		return AdminCommand{ID: rapid.SampledFrom([]string{"a", "b"}).Draw(t, "operation"), Unfinished: rapid.Bool().Draw(t, "unfinished"), RemovedStore: 1}
	case 17:
		if rapid.IntRange(0, 2).Draw(t, "restored") == 0 {
			return ReportRestore{
				LastEntry: RaftPosition{Term: rapid.Uint64Range(0, 3).Draw(t, "term"), Index: rapid.Uint64Range(0, 99).Draw(t, "last")},
				Term:      2,
			}
		}
		return ReportForeignMap{Stamp: partition.Stamp{Version: m.Version + rapid.Uint64Range(0, 3).Draw(t, "seen")/3, History: m.History}}
	case 18:
		return drawChangeOwners(t, m)
	case 19:
		return EndOwners{Term: rapid.Uint64Range(0, 1).Draw(t, "term"), Tokens: []partition.OwnerToken{drawOwnerToken(t)}}
	case 21:
		role := rapid.SampledFrom([]string{"viewer", "a", "b"}).Draw(t, "role")
		return ChangeRBACPolicy{Change: rapid.SampledFrom([]access.Change{
			access.SetRole{Role: access.Role{Name: role}}, access.DeleteRole{Name: role}, access.SetUser{User: access.User{Name: "ci", Role: role}},
		}).Draw(t, "change"), SigningKey: access.SigningKey{1}}
	case 9, 10:
		return BeginMoves{Version: m.Version, Moves: drawMoves(t)}
	case 11, 12:
		return EndMoves{Moves: drawEnds(t, m)}
	default:
		return ChangePartitions{Changes: drawChanges(t, m)}
	}
}

func drawChangeOwners(t *rapid.T, m *partition.Map) ChangeOwners {
	c := ChangeOwners{Acquire: []partition.ID{drawID(t)}, Release: []partition.OwnerToken{drawOwnerToken(t)}, Revoke: []partition.OwnerToken{drawOwnerToken(t)}}
	c.Session = partition.OwnerSession{ID: 1, Node: drawNode(t)}
	if n, known := m.Node(c.Session.Node); known {
		c.Session.Incarnation = n.Incarnation()
	}
	return c
}

func drawOwnerToken(t *rapid.T) partition.OwnerToken {
	return partition.OwnerToken{Partition: drawID(t), Token: rapid.Uint64Range(0, 6).Draw(t, "token")}
}

// drawEpoch draws the partition's epoch, and sometimes the next one.
func drawEpoch(t *rapid.T, m *partition.Map, id partition.ID) partition.Epoch {
	c, placed := m.Partition(id)
	if !placed {
		return 1
	}
	return c.Epoch + partition.Epoch(rapid.SampledFrom([]int{0, 0, 0, 1}).Draw(t, "epoch"))
}

func drawID(t *rapid.T) partition.ID { return partition.ID(rapid.IntRange(0, 4).Draw(t, "partition")) }

func drawNode(t *rapid.T) partition.NodeID {
	return node(rapid.IntRange(1, 5).Draw(t, "node")).ID
}

func drawRegister(t *rapid.T, m *partition.Map) RegisterNode {
	r := RegisterNode{Node: node(rapid.IntRange(1, 5).Draw(t, "node"))}
	if n, known := m.Node(r.Node.ID); known {
		r.Node = *n
		r.Node.IncarnationNumber += rapid.Uint64Range(0, 2).Draw(t, "incarnations") - 1
		r.Node.IncarnationID = partition.IncarnationID(rapid.IntRange(1, 3).Draw(t, "start"))
		if rapid.IntRange(0, 5).Draw(t, "history") > 0 {
			r.AcceptedIncarnation = n.Incarnation()
		}
		if rapid.Bool().Draw(t, "silent") {
			r.SilentIncarnation = n.Incarnation()
		}
	}

	if rapid.IntRange(0, 3).Draw(t, "disk") == 0 {
		r.Node.Store = partition.StoreID(rapid.IntRange(100, 120).Draw(t, "store"))
	}
	if rapid.IntRange(0, 5).Draw(t, "address") == 0 {
		r.Node.PeerAddr = node(rapid.IntRange(1, 5).Draw(t, "at")).PeerAddr
	}

	for i := range m.Partitions {
		c := &m.Partitions[i]
		switch rapid.IntRange(0, 9).Draw(t, "copy") {
		case 0: // none
		case 1:
			r.Replicas = append(r.Replicas, partition.StoredReplica{Partition: c.ID, Epoch: c.Epoch, Lineage: c.Lineage + 1})
		case 2:
			if rapid.IntRange(0, 9).Draw(t, "ahead") == 0 {
				later := *c
				later.Epoch += 2
				later.Replicas = later.Replicas[:min(1, len(later.Replicas))]
				later.Eligible = nil
				later.Unavailable = nil
				r.Replicas = append(r.Replicas, partition.StoredReplica{Partition: c.ID, Epoch: later.Epoch, Lineage: c.Lineage, Configuration: &later})
			}
		default:
			r.Replicas = append(r.Replicas, partition.StoredReplica{Partition: c.ID, Epoch: c.Epoch, Lineage: c.Lineage})
		}
	}

	for i := range 5 {
		if rapid.Bool().Draw(t, "live") {
			r.LiveNodes = append(r.LiveNodes, node(i+1).ID)
		}
	}
	return r
}

func drawChanges(t *rapid.T, m *partition.Map) []partition.Change {
	var out []partition.Change
	for range rapid.IntRange(0, 4).Draw(t, "changes") {
		ch := partition.Change{Partition: drawID(t), Primary: drawNode(t), Reason: "drawn"}
		if cur, ok := m.Partition(ch.Partition); ok {
			ch.Epoch = cur.Epoch + partition.Epoch(rapid.SampledFrom([]int{0, 0, 0, 0, 1}).Draw(t, "epoch"))
			for _, r := range union(cur.Replicas, cur.Learners) {
				if rapid.IntRange(0, 3).Draw(t, "member") > 0 {
					ch.Replicas = append(ch.Replicas, r)
					if n, known := m.Node(r.Node); known && !cur.InSync(r.Node) && rapid.IntRange(0, 5).Draw(t, "start") > 0 {
						ch.Promoted = append(ch.Promoted, partition.Promoted{Node: r.Node, Incarnation: n.Incarnation()})
					}
				}
			}

			ch.Proposer = rapid.SampledFrom([]partition.NodeID{"", cur.Primary, cur.Primary, drawNode(t)}).Draw(t, "proposer")
			if len(cur.Replicas) > 0 && rapid.Bool().Draw(t, "sensible") {
				ch.Primary = rapid.SampledFrom(cur.Replicas).Draw(t, "primary").Node
			}
		}
		out = append(out, ch)
	}
	return out
}

func drawMoves(t *rapid.T) []partition.Move {
	var out []partition.Move
	for range rapid.IntRange(1, 3).Draw(t, "moves") {
		v := partition.Move{Partition: drawID(t), Reason: "drawn"}
		switch rapid.IntRange(0, 3).Draw(t, "kind") {
		case 0:
			v.Primary = drawNode(t)
		case 1:
			v.To = drawNode(t)
		case 2:
			v.From = drawNode(t)
		default:
			v.From = drawNode(t)
			v.To = drawNode(t)
		}
		out = append(out, v)
	}
	return out
}

func drawEnds(t *rapid.T, m *partition.Map) []MoveEnd {
	var out []MoveEnd
	for _, v := range m.Moves {
		if rapid.Bool().Draw(t, "ends") {
			out = append(out, MoveEnd{
				Partition:    v.Partition,
				StartVersion: v.StartVersion - uint64(rapid.IntRange(0, 9).Draw(t, "since")/9),
				Cancel:       rapid.Bool().Draw(t, "cancel"),
			})
		}
	}
	return out
}

// mayRemoveReplica reports whether a command may remove a node from a partition. Only the end of a move and the
// removal of the node may do so.
func mayRemoveReplica(cmd Command, old, next *partition.Map, id partition.ID, node partition.NodeID) bool {
	switch c := cmd.(type) {
	case RemoveNode:
		return c.Node == node
	case EndMoves, SetMembership, ChangePartitions, FailNode, RegisterNode:
		was, moved := old.Move(id)
		_, still := next.Move(id)
		return moved && !still && (was.From == node || was.To == node)
	}
	return false
}

// checkTransition checks what must hold between the maps before and after a command.
func checkTransition(t *rapid.T, cmd Command, old, next *partition.Map, m *Machine) {
	if err := next.Validate(); err != nil {
		t.Fatalf("after %+v: %v", cmd, err)
	}

	if a, admin := cmd.(AdminCommand); admin {
		cmd = a.Command
	}
	if _, whole := cmd.(RecoverMap); whole {
		for i := range next.Partitions {
			was := &old.Partitions[i]
			is := &next.Partitions[i]
			if next != old && is.Epoch < was.Epoch+partition.RecoveryEpochGap {
				t.Fatalf("%+v took %v from epoch %d to %d", cmd, is.ID, was.Epoch, is.Epoch)
			}
		}
		return
	}

	_, unsafe := cmd.(UnsafeRecoverPartition)
	unsafe = unsafe || len(next.Switchpoints) > len(old.Switchpoints)
	_, recovers := cmd.(RecoverPartition)
	_, registers := cmd.(RegisterNode)
	if _, removes := cmd.(RemoveNode); removes {
		registers = true // like a registration, it may lose a disk
	}

	if _, ends := cmd.(EndMoves); ends {
		for i := range next.Partitions {
			was := &old.Partitions[i]
			is := &next.Partitions[i]
			if len(is.Replicas) < len(was.Replicas) && len(is.Replicas) < is.MinInSync {
				t.Fatalf("%+v left fewer than min-in-sync replicas: %+v after %+v", cmd, is, was)
			}
		}
	}

	for i := range next.Partitions {
		was := &old.Partitions[i]
		is := &next.Partitions[i]
		succeedsLost := len(was.Replicas) == 0 && was.IsEligible(is.Primary)
		switch {
		case is.Epoch == was.Epoch && !is.Equal(was):
			t.Fatalf("%+v changed %+v to %+v in the same epoch", cmd, was, is)
		case is.Epoch < was.Epoch || (is.Epoch > was.Epoch+1 && !unsafe):
			t.Fatalf("%+v took %v from epoch %d to %d", cmd, is.ID, was.Epoch, is.Epoch)
		case is.Primary != "" && !was.InSync(is.Primary) && !unsafe && !recovers && !succeedsLost:
			t.Fatalf("%+v promoted %q, which was not in sync: %+v", cmd, is.Primary, was)
		case is.Primary != "" && !was.InSync(is.Primary) && len(is.Replicas) > 1: // rule L6 relies on this
			t.Fatalf("%+v promoted %q from outside, and left other replicas in sync: %+v", cmd, is.Primary, is)
		case is.MinInSync != was.MinInSync && is.MinInSync != old.Settings.MinInSync, is.MinInSync > max(was.MinInSync, len(is.Replicas)):
			t.Fatalf("%+v changed min-in-sync from %d: %+v", cmd, was.MinInSync, is)
		case is.Lineage != was.Lineage && !unsafe:
			t.Fatalf("%+v changed the lineage of %v", cmd, is.ID)
		case len(is.Replicas) == 0 && len(was.Replicas) > 0 && len(is.Unavailable)+len(is.Eligible) == 0:
			t.Fatalf("%+v did not record the last in-sync replica of %+v", cmd, was)
		}

		if _, in := partition.FindReplica(was.Eligible, is.Primary); recovers && is.Epoch > was.Epoch && !in {
			t.Fatalf("%+v promoted %q, which was not eligible: %+v", cmd, is.Primary, was)
		}
		checkEligible(t, cmd, was, is, unsafe, registers)

		for _, r := range union(was.Replicas, was.Learners) {
			if !is.Contains(r.Node) && !mayRemoveReplica(cmd, old, next, is.ID, r.Node) {
				t.Fatalf("%+v removed node %q from %+v", cmd, r.Node, was)
			}
		}
	}

	if (old == next && old.Version != next.Version) || (old != next && old.Version >= next.Version) {
		t.Fatalf("%+v changed the version from %d to %d", cmd, old.Version, next.Version)
	}
}

func losesReplica(cmd Command, id partition.ID, node partition.NodeID) bool {
	c, _ := cmd.(LoseReplicas)
	return slices.ContainsFunc(c.Losses, func(l Loss) bool { return l.Partition == id && l.Node == node })
}

// checkEligible checks rule C5.
func checkEligible(t *rapid.T, cmd Command, was, is *partition.Configuration, unsafe, registers bool) {
	if is.Epoch == was.Epoch || unsafe {
		return
	}

	for _, r := range union(was.Eligible, exclude(was.Replicas, is.Replicas)) {
		_, listed := partition.FindReplica(is.Eligible, r.Node)
		want := len(is.Replicas) < is.MinInSync && !is.InSync(r.Node) && !losesReplica(cmd, is.ID, r.Node)
		if listed != want && !registers {
			t.Fatalf("%+v made %+v of %+v: got %q eligible=%v, want %v", cmd, is, was, r.Node, listed, want)
		}
	}

	for _, r := range is.Eligible {
		if registers && len(was.Replicas) == 0 && slices.Equal(was.Unavailable, []partition.Replica{r}) {
			continue // the last in-sync replica has returned
		}
		if _, before := partition.FindReplica(was.Eligible, r.Node); !before && (!was.InSync(r.Node) || registers) {
			t.Fatalf("%+v made %q eligible, which was not in sync: %+v", cmd, r.Node, was)
		}
	}
}

func TestRandomCommands(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		factor := rapid.IntRange(1, 3).Draw(t, "factor")
		m := New()
		index := uint64(0)
		apply := func(cmd Command) Result { index++; return m.Apply(index, cmd) }
		apply(CreateCluster{ClusterID: "c", Application: "a", ClusterVersion: partition.LatestClusterVersion, Settings: partition.Settings{
			Partitions: 4, ReplicationFactor: factor, MinInSync: rapid.IntRange(1, factor).Draw(t, "min"), ExpectNodes: factor,
		}})

		for i := range rapid.IntRange(factor, 4).Draw(t, "nodes") {
			apply(RegisterNode{Node: node(i + 1)})
		}
		list, err := partition.Place(m.Map().Nodes, m.Map().Settings, func() uint32 { return 3 })
		if err != nil {
			t.Fatal(err)
		}
		apply(PlacePartitions{Configurations: list})

		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			old := m.Map()
			text, _ := json.Marshal(old)
			cmd := drawCommand(t, old)
			if p, err := m.PlanRecovery(nil); err == nil && rapid.IntRange(0, 4).Draw(t, "recover") == 0 {
				cmd = RecoverMap{ReportsRevision: p.ReportsRevision, LostNodes: p.MissingNodes}
			}

			checkRoundTrip(t, cmd)
			twin, err := Restore(m.Snapshot())
			if err != nil {
				t.Fatalf("restore: %v", err)
			}

			r := apply(cmd)
			if o := r.Operation; o != nil && o.Rejected != "" && m.Map() != old {
				t.Fatalf("%+v was rejected (%v) and changed the map", cmd, o.Rejected)
			}
			checkTransition(t, cmd, old, m.Map(), m)
			if m.FrozenMap().Since != 0 && r.Err == nil && m.Map() != old {
				t.Fatalf("%+v changed a frozen map", cmd)
			}
			if r.Err != nil && m.Map() != old {
				t.Fatalf("%+v was rejected (%v) and changed the map", cmd, r.Err)
			}
			if after, _ := json.Marshal(old); !bytes.Equal(text, after) {
				t.Fatalf("%+v wrote to the old map", cmd)
			}

			twin.Apply(index, cmd)
			if !bytes.Equal(twin.Snapshot(), m.Snapshot()) {
				t.Fatalf("%+v gave a restored machine another state", cmd)
			}
		}
	})
}

// checkRoundTrip checks that a command is the same after encoding and decoding.
func checkRoundTrip(t *rapid.T, cmd Command) {
	b, err := Encode(cmd)
	if err != nil {
		t.Fatal(err)
	}
	got, err := Decode(b)
	if err != nil {
		t.Fatalf("decode %+v: %v", cmd, err)
	}
	again, err := Encode(got)
	if err != nil || !bytes.Equal(b, again) {
		t.Fatalf("%+v was decoded as %+v", cmd, got)
	}
	cut := rapid.IntRange(0, len(b)-1).Draw(t, "cut")
	if _, err := Decode(b[:cut]); err == nil {
		t.Fatalf("%d of %d bytes of %+v were decoded, want an error", cut, len(b), cmd)
	}
}
