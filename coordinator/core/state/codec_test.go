package state

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/internal/pack"
	"github.com/holdfast-io/holdfast/coordinator/core/internal/pack/packtest"
	"github.com/holdfast-io/holdfast/partition"
)

// sampleCommands returns commands of every kind, with every field set at least once.
func sampleCommands() []Command {
	change := partition.Change{
		Partition: 3,
		Epoch:     1 << 40,
		Primary:   "n1",
		Replicas:  replicas(1, 2),
		Promoted:  []partition.Promoted{{Node: "n2", Incarnation: partition.Incarnation{Number: 3, ID: 1 << 60}}},
		Proposer:  "n2",
		Reason:    "slow",
	}
	full := node(1)
	full.Zone = "z"
	full.Weight = 0.4
	full.Services = map[string]string{"kv": ":1", "admin": ":2"}
	full.Metadata = map[string]string{"version": "1.2", "canary": ""}
	full.MetadataRevision = 3

	return []Command{
		CreateCluster{ClusterID: "c", Application: "a", Settings: partition.Settings{Partitions: 256, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 5}},
		RegisterNode{Node: full, Replicas: []partition.StoredReplica{{Partition: 1, Epoch: 2, Lineage: 3},
			{Partition: 2, Epoch: 5, Lineage: 4, Configuration: &partition.Configuration{
				ID: 2, Epoch: 5, Lineage: 4, Primary: "n1", Replicas: replicas(1), Learners: replicas(2), Eligible: replicas(2),
			}}}, Stateless: true, StartsEmpty: true, AcceptedMapVersion: 77,
			MapStamp: partition.Stamp{Version: 1 << 40, History: 1 << 63}, LiveNodes: []partition.NodeID{"n1", "n2"}},
		RegisterNode{
			Node: full, AcceptedIncarnation: partition.Incarnation{Number: 7, ID: 1 << 63}, SilentIncarnation: partition.Incarnation{Number: 1, ID: 2},
			LaterIncarnations: []partition.Incarnation{{Number: 8, ID: 3}, {Number: 9, ID: 4}},
		},
		PlacePartitions{Configurations: []partition.Configuration{{
			ID: 1, Epoch: 2, Lineage: 3, Primary: "n1", Replicas: replicas(1), Learners: replicas(2), Eligible: replicas(2), Unavailable: replicas(3),
		}}},
		ChangePartitions{Changes: []partition.Change{change, {Partition: 4}}},
		FailNode{
			Node:              "n1",
			IncarnationNumber: 9,
			Changes:           []partition.Change{change},
			Suspicion:         &Condition{Kind: NodeDown, Subject: "n1", Text: "Suspected"},
			Silence:           1 << 30,
		},
		RecordEvents{
			Begun:    []Condition{{Kind: ReplicaCorrupt, Subject: "n1", IncarnationNumber: 1, Text: "corrupt", Partitions: []partition.ID{0, 9}, Since: 5}},
			Ended:    []ConditionEnd{{Kind: NodeDown, Subject: "n1", Ago: 1 << 30}},
			Election: Election{Leader: "c1", Term: 1 << 40, Leaderless: 1 << 33, IsOutage: true},
		},
		LoseReplicas{Losses: []Loss{{Partition: 65535, Node: "n1", Epoch: 1 << 40, Primary: "n2"}}},
		AcceptLogs{Logs: []AcceptedLog{{Partition: 65535, Node: "n1", Epoch: 1 << 40, End: partition.LogEnd{Epoch: 3, Sequence: 1 << 50}}}},
		RecoverPartition{Partition: 65535, Node: "n1", Epoch: 1 << 40},
		UnsafeRecoverPartition{Partition: 1, Node: "n1", Lineage: 1<<32 - 1, Epoch: 3},
		ConfirmReplicas{Nodes: replicas(1, 2)},
		SetMembership{Node: "n1", Store: 1 << 60, IncarnationNumber: 3, PreviousMembership: partition.Removing, Membership: partition.Draining},
		ReportForeignMap{Stamp: partition.Stamp{Version: 1 << 40, History: 1 << 63}},
		ReportRestore{LastEntry: RaftPosition{Term: 1 << 20, Index: 1 << 40}},
		RecoverMap{ReportsRevision: 1 << 40, LostNodes: []partition.NodeID{"n1", "n2"}, RBACPolicy: samplePolicy()},
		SetWeight{Node: "n1", Weight: 7},
		SetMetadata{
			Node:        "n1",
			Store:       1 << 60,
			Incarnation: partition.Incarnation{Number: 6, ID: 7},
			Metadata:    map[string]string{"role": "cache"},
			Revision:    1 << 40,
		},
		SetMetadata{
			Node:        "n1",
			Store:       node(1).Store,
			Incarnation: partition.Incarnation{Number: 1, ID: 1000},
			Metadata:    map[string]string{"role": "cache"},
			Revision:    1,
		},
		RemoveNode{Node: "n1", Store: 1 << 60, IncarnationNumber: 3, Membership: partition.Removing, DiskLost: true, LiveNodes: []partition.NodeID{"n2"}},
		BeginMoves{Version: 9, Moves: []partition.Move{{Partition: 3, From: "n1", To: "n4", Reason: "uneven"}, {Partition: 4, Primary: "n2", StartVersion: 9}}},
		AcceptIncarnation{
			Node:                "n1",
			Store:               3,
			Incarnation:         partition.Incarnation{Number: 6, ID: 7},
			AcceptedIncarnation: partition.Incarnation{Number: 4, ID: 5},
		},
		EndMoves{Moves: []MoveEnd{{Partition: 3, StartVersion: 1 << 40}, {Partition: 4, StartVersion: 2, Cancel: true, Reason: "n4 is dead"}}},
		NewLineage{Mask: 1 << 31},
		RecordCoordinators{Coordinators: []ProcessClusterVersion{{Name: "c1", Highest: 1}}},
		SetClusterVersion{To: partition.ClusterVersionMark{ClusterVersion: 1, Release: "0.2.0"}, Since: 5, ByOperator: true},
		HoldClusterVersion{},
		ChangeStandby{Step: partition.StandbyStep{
			Action: partition.StandbyClose, ClusterID: "a", Switch: partition.Switch{Standby: "b", Promotion: 2},
		}, Mask: 5},
		RecordStandby{Report: partition.StandbyReport{Node: "n1", Revision: 3, RestoreID: "r", Progress: partition.StandbyProgress{Point: somePoint}}},
		SetRestore{Step: partition.RestoreStep{
			Restore:  partition.Restore{Backup: "b", Partitions: 3, ID: "r", Phase: partition.RestoreWriting},
			Previous: "q",
		}, Mask: 5},
		RecordBackup{Report: partition.BackupReport{Node: "n1", URL: "/b", Made: partition.LastBackup{Name: "a", Time: 1, Bytes: 2}, Failure: "full"}},
		AdminCommand{
			ID:           "a",
			Fingerprint:  1 << 60,
			Command:      SetWeight{Node: "n1", Weight: 2},
			Unfinished:   true,
			RemovedStore: 9,
			Node:         "n1",
			Partition:    7,
			Note:         "note",
			Operator:     "token/a",
			Event:        "event",
		},
		RecordDeletions{Node: "n1", Deletions: []partition.Deletion{{Caller: "client/a", Prefix: []byte("\xff"), Keys: 1 << 40, Requests: 2}}},
		AdminCommand{ID: "b", Rejected: "no"},
		SetRebalance{Change: partition.RebalanceSettings{Paused: true, MaxConcurrentMoves: 5, MaxConcurrentMovesPerNode: 2, Throttle: 1 << 40}.AsChange()},
		SetRebalance{},
		ChangeSettings{Change: partition.SettingsChange{ReplicationFactor: new(5), MinInSync: new(partition.FollowMajority), ExpectNodes: new(7)}},
		AdjustMinInSync{Partitions: []partition.ID{0, 300}},
		ChangeOwners{
			Session: session(1), Acquire: []partition.ID{0, 5}, Release: []partition.OwnerToken{{Partition: 1, Token: 1 << 50}},
			Revoke: []partition.OwnerToken{{Partition: 2, Token: 3}}, Time: 1 << 50,
		},
		ExpireNode{Node: "n1", Incarnation: partition.Incarnation{Number: 6, ID: 7}, LiveNodes: []partition.NodeID{"n2"}, Term: 1 << 40},
		PlaceEmpty{Configurations: []partition.Configuration{{ID: 1, Epoch: 2, Lineage: 3, Primary: "n1", Replicas: replicas(1)}}},
		ChangeRBACPolicy{Change: access.SetUser{User: access.User{Name: "ci", Role: "viewer"}}, Time: 1 << 40, SigningKey: access.SigningKey{1}},
		ChangeRBACPolicy{Change: access.DeleteUser{Name: "ci"}},
		ChangeRBACPolicy{Change: access.CreateToken{Token: access.Token{ID: "a", Role: "viewer", Secret: access.Hash{2}, CreatedAt: 3, ExpiresAt: 1 << 42}}},
		ChangeRBACPolicy{Change: access.RevokeToken{ID: "a"}},
		ChangeRBACPolicy{Change: access.SetRole{Role: access.Role{
			Name:       "r",
			Capability: access.Admin,
			Grants:     []access.Grant{{Prefix: "\xff", Verbs: access.AllVerbs}, {Verbs: access.Read}},
		}}},
		ChangeRBACPolicy{Change: access.DeleteRole{Name: "r", Force: true}},
		ChangeRBACPolicy{Change: access.RevokeCertificate{Revocation: access.Revocation{Subject: "client/x", RevokedAt: 5}}},
		ChangeRBACPolicy{Change: access.UnrevokeCertificate{Subject: "client/x"}},
		AdoptRBACPolicy{Policy: samplePolicy()},
		EndOwners{Term: 1 << 40, Tokens: []partition.OwnerToken{{Partition: 0, Token: 1 << 50}}},
	}
}

func TestCommandRoundTrip(t *testing.T) {
	t.Parallel()
	for _, c := range sampleCommands() {
		entry, err := Encode(c)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := Decode(entry); err != nil || !reflect.DeepEqual(got, c) {
			t.Errorf("%T:\n got %+v, %v\nwant %+v", c, got, err, c)
		}
		if got, err := Decode(append(entry, 0)); err == nil {
			t.Errorf("%T with another byte: got %+v, want an error", c, got)
		}
	}
}

// The tests of this file do not cover a kind of command without a sample.
func TestSamplesHaveEveryKindOfCommand(t *testing.T) {
	t.Parallel()
	for _, kind := range commands[1:] {
		if !slices.ContainsFunc(sampleCommands(), func(v Command) bool { return reflect.TypeOf(v) == reflect.TypeOf(kind) }) {
			t.Errorf("no sample of %T", kind)
		}
	}
}

// The order and the types of the fields are the format of Raft's log and snapshots.
func TestFormatIsUnchanged(t *testing.T) {
	t.Parallel()
	entries := packtest.Format{}
	snapshots := packtest.Format{}
	packtest.AddKinds(entries, commands)
	packtest.AddKinds(entries, pack.RBACPolicyChanges)
	entries.Compare(t, "testdata/entries.txt")
	snapshots.Add(reflect.TypeFor[snapshot]())
	snapshots.Compare(t, "testdata/snapshots.txt")
}

func TestEveryFieldOfCommandSurvives(t *testing.T) {
	t.Parallel()
	var all []Command
	for _, kind := range commands[1:] {
		if _, ok := kind.(ChangeRBACPolicy); !ok {
			all = append(all, packtest.Filled(kind))
		}
	}
	for _, kind := range pack.RBACPolicyChanges[1:] {
		c := packtest.Filled(ChangeRBACPolicy{})
		c.Change = packtest.Filled(kind)
		all = append(all, c, AdminCommand{ID: "a", Command: c})
	}

	for _, want := range all {
		if got, err := Decode(encode(partition.LatestClusterVersion, want)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%T:\n got %+v, %v\nwant %+v", want, got, err, want)
		}
	}
}

func TestEveryFieldOfSnapshotSurvives(t *testing.T) {
	t.Parallel()
	want := packtest.Filled(snapshot{})
	want.Map.ClusterVersion = partition.LatestClusterVersion
	m := &Machine{bookkeeping: *want.Bookkeeping}
	m.current.Store(want.Map)
	var got snapshot
	d := pack.NewDecoder(m.Snapshot()) // Restore would reject the invalid map
	d.Read(&got)
	if d.Finish() != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v\n%+v, %v, want %+v\n%+v", got.Map, got.Bookkeeping, d.Finish(), want.Map, want.Bookkeeping)
	}
}

func TestSnapshotWithInvalidOwnersIsRejected(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	partitions := len(c.m.Map().Partitions)
	for name, owners := range map[string][]Owner{
		"too many owners":          make([]Owner, partitions+1),
		"an owner without a token": slices.Repeat([]Owner{{Session: session(1)}}, partitions),
	} {
		c.m.bookkeeping.Owners = owners
		if _, err := Restore(c.m.Snapshot()); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: got %v, want %v", name, err, ErrInvalid)
		}
	}
}

// An entry that cannot be decoded would stop every coordinator at every start.
func TestInvalidCommandIsNotEncoded(t *testing.T) {
	t.Parallel()
	const moves, throttle = partition.ConcurrentMovesLimit, partition.ThrottleLimit
	for _, r := range []partition.RebalanceSettings{
		{MaxConcurrentMoves: -1}, {MaxConcurrentMovesPerNode: -1}, {Throttle: -1},
		{MaxConcurrentMoves: moves + 1}, {MaxConcurrentMovesPerNode: moves + 1}, {Throttle: throttle + 1},
	} {
		if _, err := Encode(SetRebalance{Change: r.AsChange()}); !errors.Is(err, ErrInvalid) {
			t.Errorf("%+v: got %v, want %v", r, err, ErrInvalid)
		}
	}

	limits := partition.RebalanceSettings{MaxConcurrentMoves: moves, MaxConcurrentMovesPerNode: moves, Throttle: throttle}
	if _, err := Encode(SetRebalance{Change: limits.AsChange()}); err != nil {
		t.Errorf("%+v: %v", limits, err)
	}

	for _, c := range []Command{
		nil,
		SetMembership{Membership: partition.Replaced + 1},
		CreateCluster{Settings: partition.Settings{Partitions: 1 << 31}},
		RegisterNode{Settings: partition.Settings{MinInSync: -1}},
		AdminCommand{ID: "a", Command: AdminCommand{ID: "b"}},
		AdminCommand{ID: "a", Command: SetRebalance{Change: partition.RebalanceChange{Throttle: new(int64(-1))}}},
		ChangeRBACPolicy{},
		AdoptRBACPolicy{},
	} {
		if _, err := Encode(c); !errors.Is(err, ErrInvalid) {
			t.Errorf("%+v: got %v, want %v", c, err, ErrInvalid)
		}
	}
}

// A coordinator that does not know a command must stop rather than guess.
func TestUnknownClusterVersionOrCommandIsRejected(t *testing.T) {
	t.Parallel()
	unknown := byte(len(commands))
	admin := commands.Append(pack.Begin(partition.FirstClusterVersion), AdminCommand{ID: "a"})
	for name, entry := range map[string][]byte{
		"a later cluster version":             appendCommand(pack.Begin(partition.TrialClusterVersion+1), SetWeight{}),
		"no command":                          encode(partition.FirstClusterVersion, nil),
		"an unknown command":                  pack.Append([]byte{byte(partition.FirstClusterVersion), unknown}, SetWeight{}),
		"an unknown command in an admin step": pack.Append(append(admin, unknown), SetWeight{}),
	} {
		if _, err := Decode(entry); !errors.Is(err, ErrUnknown) {
			t.Errorf("entry with %s: got %v, want %v", name, err, ErrUnknown)
		}
	}

	for name, b := range map[string][]byte{
		"a later cluster version": append(pack.Begin(partition.TrialClusterVersion+1), New().Snapshot()[1:]...),
		"no machine":              pack.Append(pack.Begin(partition.FirstClusterVersion), snapshot{}),
	} {
		if _, err := Restore(b); !errors.Is(err, ErrUnknown) {
			t.Errorf("snapshot with %s: got %v, want %v", name, err, ErrUnknown)
		}
	}
}

// A later release may add a field to a command. A coordinator that does not know the field
// still has the same history as one that does, so no node takes its map for a foreign one.
func TestUnknownFieldIsPartOfHistory(t *testing.T) {
	t.Parallel()
	entry, err := Encode(ConfirmReplicas{Nodes: replicas(1)})
	if err != nil {
		t.Fatal(err)
	}
	type laterConfirmReplicas struct {
		Nodes []partition.Replica
		Added bool
	}
	later := pack.Append(slices.Clone(entry[:2]), laterConfirmReplicas{Nodes: replicas(1), Added: true})

	a, b := threeReplicas(t, 3), threeReplicas(t, 3)
	for c, entry := range map[*cluster][]byte{a: entry, b: later} {
		if r, err := c.m.ApplyEntry(1, c.index+1, 0, entry); err != nil || r.Err != nil {
			t.Fatalf("got %+v, %v, want the command applied", r, err)
		}
	}
	if a.m.bookkeeping.History.Hash == b.m.bookkeeping.History.Hash {
		t.Error("two different entries give the same history")
	}
}

func TestApplyEntrySetsTermOfRestore(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	entry, err := Encode(ReportRestore{LastEntry: RaftPosition{Term: 3, Index: c.index}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.m.ApplyEntry(7, c.index+1, 0, entry); err != nil {
		t.Fatal(err)
	}
	if got, want := c.m.bookkeeping.LastRestore, (RaftPosition{Term: 7, Index: c.index + 1}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestSnapshotRoundTrip(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(c.changePartition("n1", 1))
	c.mustApply(emptyStore(c, 4))
	c.mustApply(c.recoverPartition("n2"))
	ahead := c.nextIncarnation(3)
	ahead.Replicas[0].Epoch = 50
	c.apply(ahead)

	b := c.m.Snapshot()
	got, err := Restore(b)
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got.Map(), c.m.Map()) || fmt.Sprint(got.bookkeeping) != fmt.Sprint(c.m.bookkeeping) {
		t.Errorf("got %+v\n%+v, want %+v\n%+v", got.Map(), got.bookkeeping, c.m.Map(), c.m.bookkeeping)
	}
	if !bytes.Equal(got.Snapshot(), b) {
		t.Error("a snapshot of the restored machine has other bytes")
	}

	empty, err := Restore(New().Snapshot())
	if err != nil {
		t.Fatalf("snapshot of a new machine: %v", err)
	}
	if got := empty.Map(); got.ClusterID != "" {
		t.Errorf("snapshot of a new machine: got %+v, want an empty map", got)
	}

	for n := range b {
		if _, err := Restore(b[:n]); err == nil {
			t.Errorf("%d of %d bytes of a snapshot were restored, want an error", n, len(b))
		}
	}
}

func FuzzDecode(f *testing.F) {
	for _, c := range sampleCommands() {
		b, err := Encode(c)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := Decode(b)
		if err != nil {
			return
		}

		again, err := EncodeAt(partition.TrialClusterVersion, c)
		if err != nil {
			t.Fatal(err)
		}
		got, err := Decode(again)
		if err != nil || !reflect.DeepEqual(got, c) {
			t.Fatalf("%+v was decoded as %+v, %v", c, got, err)
		}

		// apply fails if a command makes the map invalid.
		threeReplicas(t, 4).apply(c)
	})
}

func FuzzRestore(f *testing.F) {
	c := threeReplicas(f, 4)
	f.Add(c.m.Snapshot())
	c.mustApply(c.changePartition("n1", 1))
	c.mustApply(c.recoverPartition("n2"))
	f.Add(c.m.Snapshot())
	f.Add(New().Snapshot())

	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := Restore(b)
		if err != nil {
			return
		}

		again, err := Restore(m.Snapshot())
		if err != nil || !bytes.Equal(again.Snapshot(), m.Snapshot()) {
			t.Fatalf("the machine differs after another snapshot: %v", err)
		}

		for _, c := range sampleCommands() {
			m.Apply(m.Map().Version+1, c)
			if err := m.Map().Validate(); err != nil {
				t.Fatalf("after %+v: %v", c, err)
			}
		}
	})
}
