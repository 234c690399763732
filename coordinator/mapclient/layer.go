package mapclient

import (
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// Layer is a library on top of the client that must act in step with it. Its methods must not block.
type Layer interface {
	// TakeMap receives each map before Map returns it. If the map fences the node, OnFenced has already run.
	TakeMap(next *partition.Map)
	// AppliedMap returns the newest map that the application has acted on. Heartbeats report it.
	AppliedMap() partition.Stamp
	// HealthChanged is called when a keepalive reports a change of the leader or of the suspected nodes.
	HealthChanged()
	// TakeHints receives the hints of another node. It returns the hints to send in reply.
	TakeHints(hints protocol.CopyHints) protocol.CopyHints
	// AmendRegistration may change a registration before it is sent. frozenUpTo is as in Config.CurrentReplicas.
	AmendRegistration(r *protocol.Register, frozenUpTo uint64)
	// Registered is called when the coordinators have accepted the last registration.
	Registered()
}

// noLayer is the Layer of an application that uses the client directly.
type noLayer struct{ c *Client }

func (noLayer) TakeMap(*partition.Map)                                 {}
func (noLayer) HealthChanged()                                         {}
func (noLayer) TakeHints(protocol.CopyHints) (none protocol.CopyHints) { return none }
func (noLayer) AmendRegistration(*protocol.Register, uint64)           {}
func (noLayer) Registered()                                            {}

func (l noLayer) AppliedMap() partition.Stamp {
	if l.c.config.OnMap == nil {
		return l.c.Map().Stamp()
	}
	return l.c.delivered.Load().Stamp()
}
