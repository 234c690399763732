package peer

import (
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// handshake is the first frame on a connection, in both directions. Its format never changes.
type handshake struct {
	ClusterVersions partition.ClusterVersionRange
	Cluster         string
	Self            replica.Peer

	// Only the dialing node sets the fields below: the connection's class, and the node that the dialer wants
	// to reach.
	Class       Class
	Target      partition.NodeID
	TargetStore partition.StoreID
	Addr        string // the dialing node's peer address in its own map
}

var (
	errMalformed   = errors.New("malformed handshake")
	errCluster     = errors.New("belongs to another cluster")
	errNotJoined   = transport.ErrNotJoined
	errUnknown     = errors.New("not in the map")
	errSuperseded  = errors.New("superseded by a later incarnation")
	errOtherAddr   = errors.New("at another address than in the map")
	errWrongTarget = errors.New("wrong node at this address")
)

func (h *handshake) append(b []byte) []byte {
	w := codec.Walker{Out: b}
	h.walk(&w)
	return w.Out
}

// walk encodes or decodes the handshake, depending on the direction of w.
func (h *handshake) walk(w *codec.Walker) {
	codec.Uint(w, &h.ClusterVersions.Lowest, "lowest cluster version")
	codec.Uint(w, &h.ClusterVersions.Highest, "highest cluster version")
	codec.Uint(w, &h.ClusterVersions.Cluster.ClusterVersion, "cluster version")
	codec.String(w, &h.ClusterVersions.Cluster.Release, "release")

	// A beacon names its executor group by number, so both nodes must agree on how many there are.
	groups := uint8(replica.ExecutorGroups)
	codec.Uint(w, &groups, "executor groups")
	w.Check(groups == replica.ExecutorGroups, "executor groups")
	codec.Uint(w, &h.Class, "class")
	w.Check(h.Class <= lastClass, "class")

	codec.String(w, &h.Cluster, "cluster")
	codec.String(w, &h.Self.Node, "node")
	w.Check(h.Self.Node != "", "node")
	codec.Fixed64(w, &h.Self.Store, "store")
	codec.Fixed64(w, &h.Self.Incarnation.Number, "incarnation")
	codec.Fixed64(w, &h.Self.Incarnation.ID, "incarnation ID")
	codec.String(w, &h.Addr, "address")

	codec.String(w, &h.Target, "target")
	codec.Fixed64(w, &h.TargetStore, "target store")
}

func decodeHandshake(b []byte) (h handshake, err error) {
	var w codec.Walker
	w.Decode("handshake", errMalformed, b)
	h.walk(&w)
	if err := w.End(); err != nil {
		return handshake{}, err
	}
	return h, nil
}

// verifyDialer checks the handshake of a node that dialed this one.
//
// An incarnation is one start of a node's process. The incarnation in the map is accepted at any address, because its
// ID is random and unique. A newer incarnation may be in the next map, and is accepted at the map's address only. At
// another address, that incarnation may belong to a copy of the cluster, whose epochs would make the replicas here
// reject their own primaries.
func verifyDialer(h *handshake, cluster Cluster, self replica.Peer) error {
	m := cluster.Map()
	if cluster.ID() == "" || m == nil {
		return fmt.Errorf("node %s %w", self.Node, errNotJoined)
	}
	if h.Class == noClass {
		return errMalformed
	}

	if err := verifyPeer(h, cluster, m); err != nil {
		return err
	}
	n, _ := m.Node(h.Self.Node) // verifyPeer has found the node
	if h.Self.Incarnation != n.Incarnation() && h.Addr != n.PeerAddr {
		return fmt.Errorf("node %s is %w: got %s, want %s; it has just moved, or belongs to a copy of the cluster",
			n.ID, errOtherAddr, h.Addr, n.PeerAddr)
	}

	if h.Target != self.Node || h.TargetStore != self.Store {
		return fmt.Errorf("%w: got node %s with store %v, want node %s with store %v",
			errWrongTarget, self.Node, self.Store, h.Target, h.TargetStore)
	}
	return nil
}

// verifyListener checks the handshake of the node that replied at target's address.
func verifyListener(h *handshake, cluster Cluster, target *partition.Node) error {
	if h.Cluster == "" {
		return fmt.Errorf("node %s %w", h.Self.Node, errNotJoined)
	}
	if h.Self.Node != target.ID || h.Self.Store != target.Store {
		return fmt.Errorf("%w: got node %s with store %v, want node %s with store %v",
			errWrongTarget, h.Self.Node, h.Self.Store, target.ID, target.Store)
	}
	return verifyPeer(h, cluster, cluster.Map())
}

// verifyPeer runs the checks common to both sides. The caller passes its map, because cluster.Map may have changed.
func verifyPeer(h *handshake, cluster Cluster, m *partition.Map) error {
	if err := verifyInMap(h, cluster.ID(), m); err != nil {
		return err
	}
	return h.ClusterVersions.Check(m.ClusterVersion)
}

// newHandshake returns the fields that both sides send.
func (c *Config) newHandshake() handshake {
	clusterVersion := partition.FirstClusterVersion
	if m := c.Cluster.Map(); m != nil {
		clusterVersion = m.ClusterVersion
	}
	return handshake{
		ClusterVersions: partition.OwnClusterVersions(clusterVersion),
		Cluster:         c.Cluster.ID(),
		Self:            c.Self,
	}
}

// verifyInMap checks that the map contains the other node with its store, and no later incarnation of
// that node. The error is sent to the other node, so the text must not contain this cluster's ID.
func verifyInMap(h *handshake, clusterID string, m *partition.Map) error {
	if h.Cluster != clusterID {
		return fmt.Errorf("node %s %w, %q", h.Self.Node, errCluster, h.Cluster)
	}

	n, ok := m.Node(h.Self.Node)
	if !ok || n.Store != h.Self.Store {
		return fmt.Errorf("node %s with store %v is %w", h.Self.Node, h.Self.Store, errUnknown)
	}
	if h.Self.Incarnation.SupersededBy(n.Incarnation()) {
		return fmt.Errorf("incarnation %v of node %s is %w, %v",
			h.Self.Incarnation, h.Self.Node, errSuperseded, n.Incarnation())
	}
	return nil
}
