package dataplane

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Only the coordinators send the RBAC policy, so a node that reaches its peers but no coordinator would never learn of
// a revocation. It cannot simply stop after a timeout, because requests must continue while all coordinators are down.
//
// Such a node therefore asks its peers which policy they hold. If two of them name the same newer one, it fetches that
// policy and restricts its own by it. Peers can thus take permissions away, but never grant any, and one peer with a
// stolen key can do neither. The restriction is not stored, because a node that restarts serves no keys until it has
// reached a coordinator.

const (
	// policyWitnesses is how many peers must hold the same policy before it restricts a node.
	policyWitnesses = 2
	// policyCheckInterval is the pause between two rounds of questions, and the time that a peer has for its reply.
	policyCheckInterval = time.Second
	// policyFetchTimeout is the time that a peer has to send a whole policy.
	policyFetchTimeout = 3 * time.Second
	// leaderSilence is how long a node waits for news of a leading coordinator before it turns to its peers.
	leaderSilence = time.Second
	// overrulingChecks is the number of checks in a row with contact to the coordinators that ends a restriction. By
	// then they have sent any newer policy, so the peers' policy is forged.
	overrulingChecks = 10
)

var errOutdatedPolicy = errors.New("other nodes have a newer RBAC policy, and no coordinator sends it to this node; " +
	"check the network between this node and the coordinators")

// policyID identifies an RBAC policy between nodes. It consists of the version in big-endian order and the SHA-256 of
// the encoded policy, so the IDs of newer policies sort higher.
type policyID [8 + sha256.Size]byte

func newPolicyID(version uint64, encoded []byte) policyID {
	hash := sha256.Sum256(encoded)
	return policyID(append(binary.BigEndian.AppendUint64(nil, version), hash[:]...))
}

func (id policyID) version() uint64 { return binary.BigEndian.Uint64(id[:]) }

// policyOffer is the policy that a node shows its peers. It is always one that a coordinator sent, or else nodes could
// pass on the claims of others as their own.
type policyOffer struct{ current atomic.Pointer[encodedPolicy] }

type encodedPolicy struct {
	id   policyID
	json []byte
}

// set offers a policy from now on, and returns its encoding.
func (o *policyOffer) set(p *access.Policy) ([]byte, error) {
	encoded, err := p.Encode()
	if err == nil {
		o.current.Store(&encodedPolicy{id: newPolicyID(p.Version, encoded), json: encoded})
	}
	return encoded, err
}

// reply returns the policy's ID for an empty request, and the policy for a request that consists of that ID. It
// returns nil for any other request.
func (o *policyOffer) reply(request []byte) []byte {
	switch p := o.current.Load(); {
	case p == nil:
		return nil
	case len(request) == 0:
		return p.id[:]
	case bytes.Equal(request, p.id[:]):
		return p.json
	}
	return nil
}

// policyChecker compares a node's RBAC policy with those of its peers while the coordinators cannot update it.
type policyChecker struct {
	scope      *scope
	cluster    *clusterState
	links      *peer.Links
	authorizer *httpaccess.Authorizer
}

// run checks the policy until the node is fenced or closes.
func (c *policyChecker) run() {
	checksWithContact := 0
	for wait.Sleep(c.scope.serving, policyCheckInterval) {
		// Coordinators whose map is frozen may have lost the policy.
		coordinators := c.cluster.status()
		hasContact := time.Since(coordinators.LeaderAt) < leaderSilence && !coordinators.IsFrozen
		if !hasContact {
			checksWithContact = 0
			c.check()
			continue
		}

		checksWithContact++
		if checksWithContact == overrulingChecks && c.authorizer.Restriction() != nil {
			c.scope.log.Warn("the coordinators do not have the RBAC policy that other nodes reported; " +
				"it no longer restricts this node, but check whether the keys of those nodes were stolen")
			c.authorizer.Restrict(nil)
		}
	}
}

// check restricts the node by the newest policy that enough peers hold, unless the node already knows that version.
func (c *policyChecker) check() {
	m := c.cluster.Map()
	known := cmp.Or(c.authorizer.Restriction(), c.authorizer.Policy())
	if m.ClusterVersion < partition.ClusterVersion5 || known == nil {
		return
	}

	var newest policyID
	holders := c.askPeers(m)
	for id, nodes := range holders {
		if len(nodes) >= policyWitnesses && bytes.Compare(id[:], newest[:]) > 0 {
			newest = id
		}
	}
	if newest.version() <= known.Version {
		return
	}

	for _, node := range holders[newest] {
		if p := c.fetch(node, newest); p != nil {
			c.authorizer.Restrict(p)
			c.scope.log.Warn("other nodes have a newer RBAC policy; this node enforces its revocations, "+
				"and is not ready until a coordinator sends it",
				slog.Uint64("version", p.Version), slog.Any("nodes", holders[newest]))
			return
		}
	}
}

// askPeers returns the connected peers by the policy that they hold.
func (c *policyChecker) askPeers(m *partition.Map) map[policyID][]partition.NodeID {
	replies := make([][]byte, len(m.Nodes))
	var calls sync.WaitGroup
	for i := range m.Nodes {
		if node := m.Nodes[i].ID; c.links.IsConnected(node) {
			calls.Go(func() { replies[i] = c.call(node, nil /* request */, policyCheckInterval) })
		}
	}
	calls.Wait()

	holders := map[policyID][]partition.NodeID{}
	for i, reply := range replies {
		if len(reply) == len(policyID{}) {
			holders[policyID(reply)] = append(holders[policyID(reply)], m.Nodes[i].ID)
		}
	}
	return holders
}

// fetch returns the policy with an ID from a peer, or nil if the peer does not send exactly that policy.
func (c *policyChecker) fetch(from partition.NodeID, id policyID) *access.Policy {
	encoded := c.call(from, id[:], policyFetchTimeout)
	if newPolicyID(id.version(), encoded) != id {
		return nil
	}

	p, err := access.Decode(encoded)
	if err != nil || p.Version != id.version() {
		return nil
	}
	return p
}

// call returns the reply of a peer's policyOffer, or nil. After a failure, the next round asks again.
func (c *policyChecker) call(to partition.NodeID, request []byte, timeout time.Duration) []byte {
	reply, err := c.links.Call(c.scope.serving, to, peer.Large, append([]byte{wire.PolicyRequest}, request...), timeout)
	if err != nil {
		return nil
	}
	return reply
}
