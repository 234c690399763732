package simulation

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// newAddress returns an address that no process has used before.
func (w *world) newAddress() int {
	w.addressCount++
	return w.addressCount
}

func (n *node) peerAddr() string { return fmt.Sprintf("%s-%d:7071", n.id, n.address) }

// machineOf returns the machine where a node runs according to the coordinators' map.
func (w *world) machineOf(id partition.NodeID) *node {
	mapped, known := w.raft.machine.Map().Node(id)
	if known && w.spare().id == id && mapped.PeerAddr == w.spare().peerAddr() {
		return w.spare()
	}
	return w.nodes[nodeIndex(id)]
}

// machineIndexOf returns the index of the machine where a node runs according to this process's map.
func (p *process) machineIndexOf(id partition.NodeID) int {
	w := p.n.w
	if spare := w.spare(); spare.id == id && p.currentMap != nil {
		if mapped, known := p.currentMap.Node(id); known && mapped.PeerAddr == spare.peerAddr() {
			return spare.index
		}
	}
	return nodeIndex(id)
}

// disconnectMoved closes the connections to machines that no longer run their node according
// to a newer map.
func (p *process) disconnectMoved() {
	for to, other := range p.n.w.nodes {
		isPeer := !other.isIdle() && other.id != p.n.id
		if p.links[to].up && isPeer && p.machineIndexOf(other.id) != to {
			p.disconnect(to)
		}
	}
}

// isAtMappedAddress reports whether the node runs at the address that the map lists for it, if any.
func (n *node) isAtMappedAddress() bool {
	mapped, known := n.w.raft.machine.Map().Node(n.id)
	return !known || mapped.PeerAddr == n.peerAddr()
}

// useMappedAddress moves the node to the address that the map lists for it.
func (n *node) useMappedAddress() {
	if mapped, known := n.w.raft.machine.Map().Node(n.id); known {
		_, _ = fmt.Sscanf(mapped.PeerAddr, string(n.id)+"-%d:7071", &n.address) // the inverse of peerAddr
	}
}

// correctAddresses plays the operator for nodes with an empty disk that the coordinators reject
// because of their address. It restarts them at the address listed in the map.
func (w *world) correctAddresses() {
	m := w.raft.machine.Map()
	for _, n := range w.regularNodes() {
		mapped, known := m.Node(n.id)
		isRegistering := n.up && !n.paused && !n.process.isRegistered()
		isMisplaced := known && mapped.Store != n.disk.store && !n.isAtMappedAddress()
		if !isRegistering || !isMisplaced || w.now < n.startedAt.add(3*time.Second) {
			continue
		}

		w.logf("%s starts at the address that the map has", n.id)
		n.crash(processExit)
		n.useMappedAddress()
		n.start()
	}
}
