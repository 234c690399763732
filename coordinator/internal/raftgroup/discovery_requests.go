package raftgroup

import (
	"maps"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
)

// discoveryRequests remembers the requests of other members that lack a group. Such a request is as informative as
// a reply, and it often arrives earlier, because this member's own link may be waiting to reconnect.
type discoveryRequests struct {
	wake chan struct{} // wake is signalled after a request with new content

	mu sync.Mutex
	// replies stores each request, converted to the reply that its sender would give.
	replies map[string]protocol.DiscoveryResponse
	// callers stores the peer addresses of the coordinators of an existing cluster that have called.
	callers map[string]string
}

func newDiscoveryRequests() *discoveryRequests {
	return &discoveryRequests{
		wake:    make(chan struct{}, 1),
		replies: map[string]protocol.DiscoveryResponse{},
		callers: map[string]string{},
	}
}

// record remembers a request, and wakes discover if the request is new.
func (r *discoveryRequests) record(m protocol.DiscoveryRequest) {
	r.mu.Lock()
	previous, known := r.replies[m.Self.ID]
	r.replies[m.Self.ID] = protocol.DiscoveryResponse{Self: m.Self, ForeignNodes: m.ForeignNodes}
	r.mu.Unlock()

	if known && previous.Self == m.Self && slices.Equal(previous.ForeignNodes, m.ForeignNodes) {
		return // otherwise two waiting members would wake each other all the time
	}
	select {
	case r.wake <- struct{}{}:
	default: // a signal is already pending
	}
}

// addCaller remembers the address of a coordinator that belongs to an existing cluster, so that discovery asks it too.
func (r *discoveryRequests) addCaller(id, addr string) {
	if addr == "" {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	hasRoom := len(r.callers) < 2*MaxMembers
	if _, known := r.callers[id]; known || hasRoom {
		r.callers[id] = addr
	}
}

// addMissing substitutes the remembered requests for the replies that are missing.
func (r *discoveryRequests) addMissing(replies map[string]protocol.DiscoveryResponse) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, reply := range r.replies {
		if _, replied := replies[id]; !replied {
			replies[id] = reply
		}
	}
}

// withCallers returns a copy of the peer addresses in initial, to which it adds the coordinators that have called.
func (r *discoveryRequests) withCallers(initial map[string]string) map[string]string {
	addrs := maps.Clone(initial)
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.Copy(addrs, r.callers)
	return addrs
}
