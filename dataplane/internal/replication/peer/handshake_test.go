package peer

import (
	"bytes"
	"encoding/hex"
	"errors"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/certs"
)

var ownClusterVersions = partition.OwnClusterVersions(partition.FirstClusterVersion)

func peerOf(node partition.NodeID, store partition.StoreID, incarnation uint64) replica.Peer {
	return replica.Peer{Node: node, Store: store, Incarnation: partition.Incarnation{Number: incarnation, ID: partition.IncarnationID(incarnation)}}
}

var twoNodes = &partition.Map{ClusterID: "c", Nodes: []partition.Node{
	{ID: "n1", Store: 11, IncarnationNumber: 4, IncarnationID: 4, PeerAddr: "n1:1"},
	{ID: "n2", Store: 22, IncarnationNumber: 7, IncarnationID: 7, PeerAddr: "n2:1"},
}}

// namedCluster is a cluster of two nodes with the given ID.
type namedCluster struct{ id string }

func (c namedCluster) ID() string        { return c.id }
func (namedCluster) Map() *partition.Map { return twoNodes }

func TestHandshakeRoundTrip(t *testing.T) {
	t.Parallel()
	h := handshake{Cluster: "cluster", Self: peerOf("n1", 1<<63+5, 3), Class: Bulk, Target: "n2", TargetStore: 9}
	got, err := decodeHandshake(h.append(nil))
	if err != nil || got != h {
		t.Errorf("got %+v, %v, want %+v", got, err, h)
	}
}

func TestVerifyDialer(t *testing.T) {
	t.Parallel()
	self := peerOf("n1", 11, 4)
	good := handshake{
		ClusterVersions: ownClusterVersions,
		Cluster:         "c",
		Self:            peerOf("n2", 22, 7),
		Class:           Data,
		Target:          "n1",
		TargetStore:     11,
		Addr:            twoNodes.Nodes[1].PeerAddr,
	}

	for _, test := range []struct {
		name    string
		change  func(h *handshake)
		cluster string
		want    error
	}{
		{"same as in the map", func(*handshake) {}, "c", nil},
		{"newer incarnation than in the map", func(h *handshake) { h.Self.Incarnation.Number = 8 }, "c", nil},
		{"newer incarnation in a copy of the cluster", func(h *handshake) {
			h.Self.Incarnation.Number = 8
			h.Addr = "copy:1"
		}, "c", errOtherAddr},
		{"earlier incarnation", func(h *handshake) { h.Self.Incarnation.Number = 6 }, "c", errSuperseded},
		{"other incarnation with the same number", func(h *handshake) { h.Self.Incarnation.ID = 6 }, "c", errSuperseded},
		{"other store", func(h *handshake) { h.Self.Store = 23 }, "c", errUnknown},
		{"unknown node", func(h *handshake) { h.Self.Node = "n9" }, "c", errUnknown},
		{"other cluster", func(h *handshake) { h.Cluster = "d" }, "c", errCluster},
		{"target is another node", func(h *handshake) { h.Target = "n3" }, "c", errWrongTarget},
		{"target is an earlier store of this node", func(h *handshake) { h.TargetStore = 10 }, "c", errWrongTarget},
		{"no class", func(h *handshake) { h.Class = 0 }, "c", errMalformed},
		{"this node has not joined", func(*handshake) {}, "", errNotJoined},
	} {
		h := good
		test.change(&h)
		if err := verifyDialer(&h, namedCluster{test.cluster}, self); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, err, test.want)
		}
	}

	guess := good
	guess.Cluster = "guess"
	if err := verifyDialer(&guess, namedCluster{"secret"}, self); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("wrong cluster ID: got %v, want an error without this cluster's ID", err)
	}
}

// growingCluster has its nodes only from the second map on.
type growingCluster struct {
	namedCluster
	reads int
}

func (c *growingCluster) Map() *partition.Map {
	m := *c.namedCluster.Map()
	if c.reads == 0 {
		m.Nodes = nil
	}
	c.reads++
	return &m
}

func TestDialerJoinsDuringHandshake(t *testing.T) {
	t.Parallel()
	h := handshake{ClusterVersions: ownClusterVersions, Cluster: "c", Self: peerOf("n2", 22, 7), Class: Data, Target: "n1", TargetStore: 11}
	if err := verifyDialer(&h, &growingCluster{namedCluster: namedCluster{"c"}}, peerOf("n1", 11, 1)); !errors.Is(err, errUnknown) {
		t.Errorf("got %v, want %v", err, errUnknown)
	}
}

func TestVerifyListener(t *testing.T) {
	t.Parallel()
	target := twoNodes.Nodes[1]
	good := handshake{ClusterVersions: ownClusterVersions, Cluster: "c", Self: peerOf("n2", 22, 7)}

	for _, test := range []struct {
		name   string
		change func(h *handshake)
		want   error
	}{
		{"expected node", func(*handshake) {}, nil},
		{"newer incarnation than in the map", func(h *handshake) { h.Self.Incarnation.Number = 9 }, nil},
		{"earlier incarnation", func(h *handshake) { h.Self.Incarnation.Number = 2 }, errSuperseded},
		{"other node", func(h *handshake) { h.Self.Node = "n1" }, errWrongTarget},
		{"other store", func(h *handshake) { h.Self.Store = 5 }, errWrongTarget},
		{"not joined", func(h *handshake) { h.Cluster = "" }, errNotJoined},
		{"other cluster", func(h *handshake) { h.Cluster = "d" }, errCluster},
	} {
		h := good
		test.change(&h)
		if err := verifyListener(&h, testCluster{twoNodes}, &target); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, err, test.want)
		}
	}
}

func TestNodeOfUnknownClusterVersionIsRejected(t *testing.T) {
	t.Parallel()
	h := handshake{Cluster: "c", Self: peerOf("n2", 22, 7), ClusterVersions: partition.ClusterVersionRange{
		Highest: 9,
		Cluster: partition.ClusterVersionMark{ClusterVersion: 8, Release: "3.0.0"},
	}}
	h, err := decodeHandshake(h.append(nil))
	if err != nil {
		t.Fatal(err)
	}

	if err := verifyPeer(&h, namedCluster{"c"}, twoNodes); err == nil || !strings.Contains(err.Error(), "3.0.0") {
		t.Errorf("at cluster version 8: got %v, want an error that names the release", err)
	}

	h.ClusterVersions.Cluster = partition.FirstClusterVersion.Mark()
	if err := verifyPeer(&h, namedCluster{"c"}, twoNodes); err != nil {
		t.Errorf("a newer binary at the first cluster version: %v", err)
	}
}

// If a node's address is in another node's list of coordinators by mistake, the error must say so.
func TestHandshakeForCoordinatorNamesMistake(t *testing.T) {
	t.Parallel()
	h := &inboundHandler{Config: Config{Self: replica.Peer{Node: "n1"}}}
	call := protocol.Handshake{Role: protocol.RoleNode, Name: "n2", Application: "holdfast"}
	if _, err := h.verify(call.Encode(), nil); err == nil || !strings.Contains(err.Error(), "data node n1, not of a coordinator") {
		t.Errorf("handshake for a coordinator: got %v, want an error that names the mistake", err)
	}
}

// With TLS, a node can claim only the ID in its certificate.
func TestHandshakeMustFitCertificate(t *testing.T) {
	t.Parallel()
	m := &partition.Map{Nodes: []partition.Node{{ID: "n1", Store: 1}, {ID: "n2", Store: 2}}}
	inbound := &inboundHandler{Config: Config{Self: peerOf("n1", 1, 1), Cluster: testCluster{m}}, node: openNode{}}
	h := handshake{ClusterVersions: ownClusterVersions, Cluster: "c", Self: peerOf("n2", 2, 1), Class: Data, Target: "n1", TargetStore: 1}
	for owner, accepted := range map[certs.Identity]bool{
		{Cluster: "shop", Role: certs.Node, Name: "n2"}: true, {Cluster: "shop", Role: certs.Node, Name: "n3"}: false,
		{Cluster: "shop", Role: certs.Coordinator, Name: "n2"}: false, {Cluster: "shop", Role: certs.Client, Name: "n2"}: false,
	} {
		if _, err := inbound.verify(h.append(nil), &certs.Peer{Identity: owner}); (err == nil) != accepted {
			t.Errorf("%s as n2: got %v, want accepted=%t", owner, err, accepted)
		}
	}
}

// openNode is a node that is not fenced.
type openNode struct{ Handler }

func (openNode) Fenced() error { return nil }

func FuzzHandshake(f *testing.F) {
	h := handshake{Cluster: "c", Self: peerOf("n1", 1, 1), Class: Data, Target: "n2", TargetStore: 2}
	f.Add(h.append(nil))
	f.Add([]byte{0, 1, 0, 0, replica.ExecutorGroups})
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := decodeHandshake(b)
		if err == nil && !bytes.Equal(h.append(nil), b) {
			t.Errorf("%x decodes to %+v, which encodes to %x, want the same bytes", b, h, h.append(nil))
		}
	})
}

// Nodes of all releases exchange these bytes.
func TestEncodingIsFixed(t *testing.T) {
	t.Parallel()
	h := handshake{
		ClusterVersions: partition.ClusterVersionRange{Lowest: 5, Highest: 7, Cluster: partition.ClusterVersionMark{ClusterVersion: 6, Release: "r"}},
		Cluster:         "c", Self: replica.Peer{Node: "n1", Store: 8, Incarnation: partition.Incarnation{Number: 9, ID: 10}},
		Class: Data, Target: "n2", TargetStore: 11, Addr: "n1:1",
	}
	for i, test := range []struct {
		got  []byte
		want string
	}{
		{h.append(nil), "050706017208010163026e31080000000000000009000000000000000a00000000000000046e313a31026e320b00000000000000"},
		{[]byte{byte(Beacon), byte(Large), byte(Bulk)}, "020304"},
	} {
		if got := hex.EncodeToString(test.got); got != test.want {
			t.Errorf("encoding %d: got %s, want %s", i, got, test.want)
		}
	}
}
