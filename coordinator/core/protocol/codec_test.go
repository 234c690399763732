package protocol

import (
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/internal/pack"
	"github.com/holdfast-io/holdfast/coordinator/core/internal/pack/packtest"
	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/ownership"
	"github.com/holdfast-io/holdfast/partition"
)

var (
	replicas = []partition.Replica{{Node: "n1", Store: 0xabc}, {Node: "n2", Store: 2}}
	config   = partition.Configuration{
		ID: 300, Epoch: 7, Lineage: 0xffffffff, Primary: "n1", Replicas: replicas,
		Learners: replicas[1:], Eligible: replicas[1:], Unavailable: replicas[:1],
	}
	node = partition.Node{
		ID: "n1", Store: 0xabc, IncarnationID: 77, IncarnationNumber: 3, Zone: "z", HTTPAddr: "h:1", PeerAddr: "h:2", Weight: 1,
		Services: map[string]string{"kv": ":10080", "b": ""}, Metadata: map[string]string{"role": "cache"}, MetadataRevision: 4,
	}
	settings  = partition.Settings{Partitions: 256, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 10}
	sampleMap = &partition.Map{
		Version: 1 << 40, History: 1<<63 + 5, ClusterID: "c", Application: "holdfast", Settings: settings,
		Nodes: []partition.Node{node, {ID: "n2"}}, Partitions: []partition.Configuration{config, {ID: 1}},
	}
	change = partition.Change{
		Partition: 5, Epoch: 9, Primary: "n1", Replicas: replicas,
		Promoted: []partition.Promoted{{Node: "n2", Incarnation: partition.Incarnation{Number: 3, ID: 4}}}, Proposer: "n1", Reason: "slow",
	}
)

// sampleMessages returns messages of every kind, with every field set at least once.
func sampleMessages() []Message {
	self := CoordinatorIdentity{ID: "c1", Store: 77}
	incarnation := partition.Incarnation{Number: 3, ID: 5}
	rebalance := partition.DefaultRebalance
	moves := []partition.Move{{Partition: 3, From: "n1", To: "n2", Primary: "n3", Reason: "uneven", StartVersion: 9}}
	mapWithMoves := *sampleMap
	mapWithMoves.Rebalance = rebalance
	mapWithMoves.Moves = moves

	return []Message{
		Heartbeat{Report: Report{
			MapVersion: 4, MapHistory: 5, MapPending: time.Hour, OldestFsync: time.Second, OldestUnsynced: time.Minute, Leaving: true,
			NotServing:       []liveness.NotServing{{Partition: 1, Epoch: 2, For: time.Minute}},
			Learners:         []liveness.Learner{{Partition: 3, Epoch: 4, DurableSequence: 5, CommittedSequence: 6, CopiedBytes: 7, TotalBytes: 8}},
			CorruptReplicas:  []liveness.CorruptReplica{{Partition: 7, Mark: partition.Diverged}, {Partition: 300}},
			UnreachableNodes: []partition.NodeID{"n2", "n3"}, SlowNodes: []partition.NodeID{"n4"},
			Load: liveness.Load{
				Operations:      1,
				StoredBytes:     2,
				FreeBytes:       3,
				DiskFull:        true,
				ReserveBytes:    4,
				LargestReplicas: []liveness.ReplicaSize{{Partition: 5, Bytes: 6}},
			},
		}},
		Heartbeat{},
		Follow{Stamp: partition.Stamp{Version: 99, History: 1 << 63}, WantSnapshot: true, ClusterID: "abc"},
		Follow{Stop: true},
		MapSnapshot{Map: &mapWithMoves},
		MapSnapshot{Map: &partition.Map{}},
		MapDelta{Delta: partition.Delta{
			BaseVersion: 1, BaseHistory: 6, Version: 2, History: 7, Nodes: []partition.Node{node}, RemovedNodes: []partition.NodeID{"n9"},
			Partitions: []partition.Configuration{config}, Rebalance: &rebalance, Moves: moves, EndedMoves: []partition.ID{7, 300},
			Cluster: &partition.Cluster{ClusterID: "c", Application: "a", Settings: settings},
		}},
		MapDelta{},
		Chunk{Offset: 1 << 20, Size: 1 << 30, Body: []byte{1, 2}},
		Keepalive{Version: 5, Leader: "c2", Coordinators: []CoordinatorAddrs{{"c1", "p", "h"}}, SuspectedNodes: []partition.NodeID{"n1"}, FrozenSince: 9},
		Register{
			Node: node, ClusterID: "c", Application: "a",
			Replicas:            []partition.StoredReplica{{Partition: 1, Epoch: 2, Lineage: 3}, {Partition: 5, Epoch: 9, Lineage: 3, Configuration: &config}},
			AcceptedIncarnation: incarnation, LaterIncarnations: []partition.Incarnation{{Number: 4, ID: 6}}, AcceptedMapVersion: 77, SupersededMapVersion: 44,
			Stateless: true, MapStamp: partition.Stamp{Version: 1 << 40, History: 3}, Settings: settings, ServesAddressChecks: true, StartsEmpty: true,
		},
		SetMetadataRequest{Sender: NodeIncarnation{Node: "n1", Store: 7, Incarnation: incarnation}, Metadata: map[string]string{"role": "cache"}, Revision: 4},
		RecordBackupRequest{Report: partition.BackupReport{Node: "n1", URL: "/b", Made: partition.LastBackup{Name: "a", Time: 1, Bytes: 2}, Failure: "full"}},
		RecordStandbyRequest{Report: partition.StandbyReport{Node: "n1", Revision: 3, RestoreID: "r", Failure: "no mount"}},
		RecordDeletionsRequest{Node: "n1", Deletions: []partition.Deletion{{Caller: "client/a", Prefix: []byte("\xff"), Keys: 1 << 40, Requests: 2}}},
		ProposeChanges{Changes: []partition.Change{change, {}}},
		CopyHints{
			From: NodeIncarnation{Node: "n1", Store: 7, Incarnation: incarnation}, To: NodeIncarnation{Node: "n2", Store: 8, Incarnation: incarnation},
			List: []CopyHint{{Kind: CopyRequested, Partition: 1, Epoch: 2}, {Kind: CopyFinished, Partition: 70000, Epoch: 3, Sequence: 1 << 50}},
		},
		AdminRequest{
			PeerAddr:          "a:1",
			Action:            ActionRemove,
			Node:              "n1",
			DiskLost:          true,
			Confirmed:         true,
			Weight:            3,
			Rebalance:         rebalance.AsChange(),
			Store:             5,
			Operation:         "op",
			IncarnationNumber: 9,
		},
		AdminRequest{Action: ActionDrain},
		AdminRequest{Action: ActionCancelMoves, Moves: []partition.ID{5, 300}},
		RecoverPartitionRequest{Partition: 3, Node: "n2", AllowDataLoss: true, Confirmed: true, Epoch: 1 << 40, Operation: "op"},
		RecoverMapRequest{ReportsRevision: 7, LostNodes: []partition.NodeID{"n1"}, Confirmed: true, Operation: "op"},
		CoordinatorReport{Coordinator: "c2", CertificateExpires: 1 << 31, Rejections: map[string]string{"n1": "it belongs to another cluster"}},
		TimedRequest{Timeout: -1, Request: []byte{1}},
		ForwardedRequest{Timeout: time.Minute, Request: []byte{1, 2, 3}, RBACPolicyVersion: 9},
		DiscoveryRequest{HasGroup: true, Self: self},
		DiscoveryRequest{Self: self, ForeignNodes: []ForeignNode{{"n1", "other"}, {"", "another"}}},
		DiscoveryResponse{
			Self:              CoordinatorIdentity{"c1", 1},
			InitialMembers:    []GroupMember{{"c1", 1, "a:1"}},
			Members:           []GroupMember{{"c2", 2, "b:1"}},
			ClusterID:         "c",
			ExistingClusterID: "e",
			Removed:           true, Applied: 1 << 63, LiveNodes: 3, Connected: []string{"c2"}, ForeignNodes: []ForeignNode{{"n1", "other"}},
		},
		Reply{Code: Rejected, Text: "no", Version: 8, Body: []byte("{}")},
		Reply{Code: OK},
		Reply{Code: Wait, Text: "later", HighestIncarnation: 3},
		Reply{Code: OK, Ownership: ownership.Reply{Changed: true, Owned: []partition.OwnerToken{{Partition: 3, Token: 1 << 50}}}},
		Reply{Code: OK, Ownership: ownership.Reply{Matches: true, NodeRenewed: true, FirstToken: 9}, Term: 7},
		RenewOwnership{ownership.Renewal{
			Session: partition.OwnerSession{ID: 1 << 60, Node: "n1", Incarnation: incarnation}, Digest: 1 << 63, Acquire: []partition.ID{0, 9},
			Release: []partition.OwnerToken{{Partition: 1, Token: 2}}, Revoke: []partition.OwnerToken{{Partition: 3, Token: 4}}, Resign: true,
		}},
		ConfirmTerm{},
		RBACPolicyVersion{Version: 1 << 40},
		RBACPolicy{Policy: &access.Policy{Version: 3, Users: []access.User{{Name: "ci", Role: "viewer"}}, Signature: access.Hash{1}}},
		ChangeRBACPolicyRequest{Change: access.DeleteRole{Name: "r", Force: true}, TTL: time.Hour, Operation: "op"},
	}
}

func TestMessageRoundTrip(t *testing.T) {
	t.Parallel()
	for _, m := range sampleMessages() {
		got, err := Decode(Encode(m))
		if err != nil {
			t.Errorf("%T: %v", m, err)
		} else if !reflect.DeepEqual(got, m) {
			t.Errorf("%T:\n got %+v\nwant %+v", m, got, m)
		}
	}
}

func usedKinds() []Message {
	return slices.DeleteFunc(slices.Clone(messages), func(m Message) bool { return m == nil })
}

// The tests of this file do not cover a kind of message without a sample.
func TestSamplesHaveEveryKindOfMessage(t *testing.T) {
	t.Parallel()
	for _, kind := range usedKinds() {
		if !slices.ContainsFunc(sampleMessages(), func(v Message) bool { return reflect.TypeOf(v) == reflect.TypeOf(kind) }) {
			t.Errorf("no sample of %T", kind)
		}
	}
}

// The order and the types of the fields are the protocol.
func TestFormatIsUnchanged(t *testing.T) {
	t.Parallel()
	f := packtest.Format{}
	f.Add(reflect.TypeFor[Handshake]())
	packtest.AddKinds(f, messages)
	packtest.AddKinds(f, pack.RBACPolicyChanges)
	f.Compare(t, "testdata/messages.txt")
}

func TestEveryFieldSurvives(t *testing.T) {
	t.Parallel()
	for _, kind := range usedKinds() {
		want := packtest.Filled(kind)
		if m, ok := want.(ChangeRBACPolicyRequest); ok {
			m.Change = packtest.Filled(access.SetRole{})
			want = m
		}
		if got, err := Decode(EncodeAt(partition.LatestClusterVersion, want)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%T:\n got %+v, %v\nwant %+v", want, got, err, want)
		}
	}

	want := packtest.Filled(Handshake{})
	if got, err := DecodeHandshake(want.Encode()); err != nil || got != want {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

func TestTruncatedMessageIsRejected(t *testing.T) {
	t.Parallel()
	for _, m := range sampleMessages() {
		encoded := Encode(m)
		for n := range encoded {
			if got, err := Decode(encoded[:n]); !errors.Is(err, ErrMalformed) {
				t.Errorf("%d of %d bytes of %T: got %+v, %v, want %v", n, len(encoded), m, got, err, ErrMalformed)
			}
		}
	}
}

func TestMessageWithInvalidValueIsRejected(t *testing.T) {
	t.Parallel()
	for _, m := range []Message{
		Reply{}, Reply{Code: UnknownRole + 1}, AdminRequest{}, AdminRequest{Action: AdminAction(len(adminActionNames))},
		CopyHints{List: []CopyHint{{}}}, CopyHints{List: []CopyHint{{Kind: CopyFinished + 1}}},
		Register{Node: partition.Node{Membership: partition.Replaced + 1}},
		Register{Settings: partition.Settings{Partitions: -1}}, Register{Settings: partition.Settings{ExpectNodes: 1 << 31}},
		MapSnapshot{Map: &partition.Map{Rebalance: partition.RebalanceSettings{Throttle: -1}}},
		nil, MapSnapshot{}, RBACPolicy{}, ChangeRBACPolicyRequest{}, ChangeRBACPolicyRequest{Change: access.DeleteUser{}, TTL: -1},
	} {
		if got, err := Decode(Encode(m)); !errors.Is(err, ErrMalformed) {
			t.Errorf("%+v: got %+v, %v, want %v", m, got, err, ErrMalformed)
		}
	}
}

func TestRegistrationWithTooManyReplicasIsRejected(t *testing.T) {
	t.Parallel()
	replicas := make([]partition.StoredReplica, partition.MaxPartitions+1)
	if _, err := Decode(Encode(Register{Replicas: replicas})); !errors.Is(err, ErrMalformed) {
		t.Errorf("more replicas than partitions: got %v, want %v", err, ErrMalformed)
	}
	if _, err := Decode(Encode(Register{Replicas: replicas[1:]})); err != nil {
		t.Errorf("a replica of every partition: %v", err)
	}
}

// A later release may add fields and kinds of messages.
func TestUnknownFieldsAreIgnored(t *testing.T) {
	t.Parallel()
	type laterPolicyVersion struct {
		Version uint64
		Added   []string
	}

	beginning := Encode(RBACPolicyVersion{})[:2] // the version and the kind
	later := pack.Append(beginning, laterPolicyVersion{Version: 7, Added: []string{"from a later release"}})
	if got, err := Decode(later); err != nil || got != (RBACPolicyVersion{Version: 7}) {
		t.Errorf("an unknown field: got %+v, %v, want version 7", got, err)
	}

	for name, b := range map[string][]byte{
		"an unknown message":      pack.Append([]byte{byte(partition.FirstClusterVersion), byte(len(messages))}, ConfirmTerm{}),
		"a later cluster version": messages.Append(pack.Begin(partition.TrialClusterVersion+1), ConfirmTerm{}),
	} {
		if got, err := Decode(b); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: got %+v, %v, want %v", name, got, err, ErrMalformed)
		}
	}
}

// Zones, service names and the texts of errors may have any bytes.
func TestInvalidUTF8IsReplaced(t *testing.T) {
	t.Parallel()
	got, err := Decode(Encode(Register{
		Node:     partition.Node{ID: "n1", Zone: "a\xff", Services: map[string]string{"b\xff": "c\xff"}},
		Replicas: []partition.StoredReplica{{Configuration: &partition.Configuration{Primary: "d\xff"}}},
	}))
	want := Register{
		Node:     partition.Node{ID: "n1", Zone: "a\uFFFD", Services: map[string]string{"b\uFFFD": "c\uFFFD"}},
		Replicas: []partition.StoredReplica{{Configuration: &partition.Configuration{Primary: "d\uFFFD"}}},
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}

	if got, err := Decode(Encode(Keepalive{SuspectedNodes: []partition.NodeID{"n1", "\xff"}})); err != nil || got.(Keepalive).SuspectedNodes[1] != "\uFFFD" {
		t.Errorf("got %+v, %v, want a replaced name", got, err)
	}
}

func TestDeltaSizeDependsOnChange(t *testing.T) {
	t.Parallel()
	large := *sampleMap
	large.Partitions = make([]partition.Configuration, 4096)
	for i := range large.Partitions {
		large.Partitions[i] = config
		large.Partitions[i].ID = partition.ID(i)
	}

	next := large
	next.Version++
	next.Partitions = slices.Clone(large.Partitions)
	next.Partitions[9].Epoch++
	if size := len(Encode(MapDelta{Delta: partition.NewDelta(&large, &next)})); size > 200 {
		t.Errorf("a change of one partition takes %d bytes, want at most 200", size)
	}
}

func FuzzDecode(f *testing.F) {
	for _, m := range sampleMessages() {
		f.Add(Encode(m))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := Decode(b)
		if err != nil {
			return
		}
		again, err := Decode(Encode(m))
		if err != nil || !reflect.DeepEqual(again, m) {
			t.Fatalf("%+v was decoded as %+v, %v", m, again, err)
		}
	})
}

// Without IfAbsent, the leader would replace what the request must keep.
func TestEarlierFormatKeepsIfAbsent(t *testing.T) {
	t.Parallel()
	for _, change := range []access.Change{
		access.SetUser{IfAbsent: true}, access.SetRole{IfAbsent: true}, access.SetIssuer{IfAbsent: true},
	} {
		got, err := Decode(EncodeAt(partition.ClusterVersion4, ChangeRBACPolicyRequest{Change: change}))
		if request, _ := got.(ChangeRBACPolicyRequest); err != nil || !access.IsIfAbsent(request.Change) {
			t.Errorf("got %+v and %v, want %+v", got, err, change)
		}
	}
}
