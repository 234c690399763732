package mapclient

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/partition"
)

// ErrFenced means that this process must not act as its node any more: the map names
// another incarnation, or the coordinators reject this one permanently. Restart the process to
// join again. An error that wraps ErrFenced also wraps a [*RejectedError] with the reason.
var ErrFenced = errors.New("fenced: this incarnation is not a node of the cluster any more")

// RejectedError means that the coordinators do not accept the process.
type RejectedError struct {
	Node   partition.NodeID // "" for a follower
	Reason string           // an explanation for operators
	// HighestIncarnation is a number that the node's next incarnation must exceed, because
	// another copy of its store has used the number. Zero means no such limit.
	HighestIncarnation uint64
	// Removed is true if the node and its disk were removed from the cluster permanently.
	Removed bool
	// Temporary is true if the process may be accepted later. The client registers again
	// every second until the condition in Reason has ended.
	Temporary bool
	// HandshakeRejected is true if every coordinator rejects the connection, because the process
	// belongs to another cluster or is too old for its cluster version. The node is not ready meanwhile.
	HandshakeRejected bool
	// Cause is the local failure for which the process has fenced itself, or nil.
	Cause error
}

// Unwrap returns Cause.
func (e *RejectedError) Unwrap() error { return e.Cause }

// Error implements error.
func (e *RejectedError) Error() string {
	process := fmt.Sprintf("node %s", e.Node)
	if e.Node == "" {
		process = "this follower"
	}

	if e.Cause != nil {
		return fmt.Sprintf("%s is fenced: %v", process, e.Cause)
	}
	if e.Temporary {
		return fmt.Sprintf("coordinators do not accept %s yet: %s", process, e.Reason)
	}
	return fmt.Sprintf("coordinators rejected %s: %s", process, e.Reason)
}

// Is makes errors.Is(err, ErrFenced) true for a node that is permanently rejected.
func (e *RejectedError) Is(target error) bool {
	return target == ErrFenced && !e.Temporary && e.Node != ""
}

// acceptance tracks whether this incarnation, which is one start of a node's process, may act as its node. An
// incarnation that must not do so any more is said to be fenced.
type acceptance struct {
	rejected      atomic.Pointer[RejectedError] // the coordinators' last rejection, or nil if they accept the process
	fenced        atomic.Pointer[RejectedError] // why the process must not act as its node, or nil if it may
	accepted      atomic.Bool                   // a map has named this incarnation
	fencedForever atomic.Bool                   // Fence was called, so the client never registers again
	// registerError is the error of the last registration, or nil.
	registerError atomic.Pointer[error]
	// supersededVersion is the version of the map that replaced this incarnation by another, or notSuperseded.
	supersededVersion atomic.Uint64
}

// notSuperseded is the value of supersededVersion while no other incarnation has replaced this one.
const notSuperseded = 0

// namesSelf reports whether the map names this incarnation of this node.
func (c *Client) namesSelf(m *partition.Map) bool {
	n, known := m.Node(c.config.NodeID)
	return known && n.Store == c.config.Store && n.Incarnation() == c.config.Incarnation
}

// Err returns why the coordinators do not accept the process now, as a [*RejectedError], or
// nil if they accept it. If the rejection is temporary, the process keeps its last map and registers
// again. Otherwise the process is fenced: see [Client.Fenced].
func (c *Client) Err() error {
	if reason := c.acceptance.fenced.Load(); reason != nil {
		return reason
	}

	// A map that names this incarnation overrules a rejected registration, but not a rejected handshake.
	rejected := c.acceptance.rejected.Load()
	if rejected != nil && (rejected.HandshakeRejected || !c.namesSelf(c.Map())) {
		return rejected
	}
	return nil
}

// Fenced returns nil while this process may act as its node, and otherwise the reason. The reason comes from the
// map at first, and from the coordinators once they have replied.
func (c *Client) Fenced() *RejectedError { return c.acceptance.fenced.Load() }

// Fence fences the process permanently. It is for reasons that only a Layer can detect.
func (c *Client) Fence(reason *RejectedError) {
	c.acceptance.fencedForever.Store(true)
	c.setFenced(reason)
}

// permanentRejection returns why the coordinators will never accept this incarnation, or nil.
func (c *Client) permanentRejection() *RejectedError {
	if c.acceptance.fencedForever.Load() {
		return c.acceptance.fenced.Load()
	}
	if rejected := c.acceptance.rejected.Load(); rejected != nil && !rejected.Temporary {
		return rejected
	}
	return nil
}

// updateFencing fences this process if the next map names another incarnation of the node, and records its
// acceptance if the map names this one. It runs before the map becomes current, so the process stops acting as the
// node before the client asks the coordinators.
func (c *Client) updateFencing(next *partition.Map) {
	self := partition.Node{
		ID:                c.config.NodeID,
		Store:             c.config.Store,
		IncarnationNumber: c.config.Incarnation.Number,
		IncarnationID:     c.config.Incarnation.ID,
	}

	switch {
	case c.acceptance.accepted.Load() && partition.IsSuperseded(c.Map(), next, &self):
		// Until this incarnation is accepted, the map is expected to name another one, so that case fences nothing.
		other, _ := next.Node(self.ID)
		c.acceptance.supersededVersion.Store(next.Version)
		c.log.Warn("fenced: the map names another incarnation of this node; asking the coordinators",
			"node", self.ID, "store", other.Store.String(), "incarnation", other.Incarnation().String(),
			"addr", other.PeerAddr)
		reason := fmt.Sprintf("map version %d names another incarnation of the node: %v on store %v at %s",
			next.Version, other.Incarnation(), other.Store, other.Address())
		c.setFenced(&RejectedError{Node: self.ID, Reason: reason})

	case c.namesSelf(next):
		c.acceptance.accepted.Store(true)
		c.acceptance.supersededVersion.Store(notSuperseded)
		c.liftProvisionalFence()
	}
}

// liftProvisionalFence unfences a process that was fenced only because an earlier map named another incarnation. The
// process stays fenced if the coordinators have rejected it, or if Fence was called.
func (c *Client) liftProvisionalFence() {
	reason := c.acceptance.fenced.Load()

	// If a rejection has fenced the process, handleRejection has stored the same pointer in rejected and fenced.
	isProvisional := reason != nil && c.acceptance.rejected.Load() != reason && !c.acceptance.fencedForever.Load()
	if isProvisional {
		c.acceptance.fenced.CompareAndSwap(reason, nil) // a reason that was stored meanwhile stays
	}
}

// setFenced stops this process from acting as its node. It calls Config.OnFenced unless the process is fenced already.
func (c *Client) setFenced(reason *RejectedError) {
	previous := c.acceptance.fenced.Swap(reason)
	if previous == nil && c.config.OnFenced != nil {
		c.config.OnFenced(reason)
	}
}

// handleRejection records a rejection and wakes Join. It fences a node that is permanently rejected.
func (c *Client) handleRejection(reason *RejectedError) {
	previous := c.acceptance.rejected.Swap(reason)
	if previous == nil || *previous != *reason {
		c.logRejection(reason)
	}

	if !c.config.IsFollower && !reason.Temporary {
		c.setFenced(reason)
	}
	c.Notify()
	if c.config.OnRejected != nil {
		c.config.OnRejected(reason)
	}
}

func (c *Client) logRejection(reason *RejectedError) {
	if reason.Temporary {
		c.log.Error("coordinators do not accept this process yet; retrying", "node", c.config.NodeID, "err", reason)
		return
	}
	c.log.Error("coordinators rejected this process permanently; not retrying", "node", c.config.NodeID, "err", reason)
}
