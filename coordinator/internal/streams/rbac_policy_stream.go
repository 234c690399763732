package streams

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/transport"
)

const (
	// policyRetryInterval is the time after which the stream retries a full connection, or repeats its request for a
	// node's newer policy.
	policyRetryInterval = time.Second
	// adoptTimeout is how long changes wait for the newer policy that a node claims to hold. Without a limit, a
	// node could prevent the revocation of its own certificate with a false claim.
	adoptTimeout = 3 * time.Second
	// maxClaims limits how many nodes with such a claim are remembered.
	maxClaims = 1000
)

// policyStream sends the RBAC policy to the data nodes. The policy is small, so it is always sent as a
// whole. Each node reports which version it has stored, and receives only newer ones.
type policyStream struct {
	current   func() *access.Policy // current returns nil before the cluster exists
	isLeading func() bool
	wake      chan struct{} // wake is signalled if a node may lack something
	published chan struct{} // published is signalled after a change, for confirmPolicyLoop

	mu struct {
		sync.Mutex
		holders map[transport.Conn]*policyHolder
		changed chan struct{} // changed is closed when a node has stored another version, or has disconnected
		// claimedAt records when each node first claimed a newer policy. Reconnecting does not reset the time.
		claimedAt map[string]time.Time
	}
}

// policyHolder is a connected node or coordinator that authorizes requests. policyStream.mu guards its fields.
type policyHolder struct {
	name          string
	stored        uint64 // the version on the server's disk
	sent          uint64 // the version that was last sent on this connection
	isCoordinator bool   // the server is another coordinator, which learns the policy from Raft's log
}

// claimsNewerThan reports whether the server is a node that reports a policy above the given version.
func (h *policyHolder) claimsNewerThan(version uint64) bool {
	return !h.isCoordinator && h.stored > version
}

func newPolicyStream(current func() *access.Policy, isLeading func() bool) *policyStream {
	s := &policyStream{
		current:   current,
		isLeading: isLeading,
		wake:      make(chan struct{}, 1),
		published: make(chan struct{}, 1),
	}
	s.mu.holders = map[transport.Conn]*policyHolder{}
	s.mu.changed = make(chan struct{})
	s.mu.claimedAt = map[string]time.Time{}
	return s
}

// setStored notes which version a node or another coordinator has stored.
func (s *policyStream) setStored(conn transport.Conn, sender protocol.Handshake, version uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	h := s.mu.holders[conn]
	if h == nil {
		h = &policyHolder{name: sender.Name, isCoordinator: sender.Role == protocol.RoleCoordinator}
		s.mu.holders[conn] = h
	}
	h.stored = version
	s.noteClaim(h)

	s.notify()
	signal(s.wake)
}

// noteClaim records when a node first claims a newer policy. The caller holds mu.
func (s *policyStream) noteClaim(h *policyHolder) {
	p := s.current()
	claimsNewer := p != nil && h.claimsNewerThan(p.Version)
	if _, known := s.mu.claimedAt[h.name]; known || !claimsNewer {
		return
	}

	if len(s.mu.claimedAt) >= maxClaims {
		clear(s.mu.claimedAt)
	}
	s.mu.claimedAt[h.name] = time.Now()
}

// remove forgets a connection that has closed.
func (s *policyStream) remove(conn transport.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.holders[conn] != nil {
		delete(s.mu.holders, conn)
		s.notify()
	}
}

// notify wakes waitStored. The caller holds mu.
func (s *policyStream) notify() {
	close(s.mu.changed)
	s.mu.changed = make(chan struct{})
}

// run sends until ctx is done. changed is signalled after each change of the policy.
func (s *policyStream) run(ctx context.Context, changed <-chan struct{}) {
	retries := time.NewTicker(policyRetryInterval)
	defer retries.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-changed:
			signal(s.published)
		case <-s.wake:
		case <-retries.C:
		}
		s.sendAll()
	}
}

// sendAll sends the policy to all nodes that lack it. A node with a newer policy indicates that the
// coordinators were restored from a backup, so the leader asks it for that policy.
func (s *policyStream) sendAll() {
	current := s.current()
	if current == nil {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	var encoded []byte // the policy is encoded once for all nodes
	for conn, holder := range s.mu.holders {
		switch {
		case holder.isCoordinator:
			continue
		case holder.stored > current.Version && s.isLeading():
			// The coordinators' older version prompts the node to send its policy. Each round repeats the request.
			_ = conn.Send(protocol.Encode(protocol.RBACPolicyVersion{Version: current.Version}))
		case holder.stored < current.Version && holder.sent != current.Version:
			if encoded == nil {
				encoded = protocol.Encode(protocol.RBACPolicy{Policy: current})
			}
			holder.send(conn, encoded, current.Version)
		}
	}
}

// send sends an encoded policy on the holder's connection. The caller holds policyStream.mu.
func (h *policyHolder) send(conn transport.Conn, encoded []byte, version uint64) {
	switch err := conn.Send(encoded); {
	case err == nil:
		h.sent = version
	case errors.Is(err, transport.ErrBacklog):
		// The connection is full, so the next round retries.
	default:
		_ = conn.Close() // the connection is broken, and the node will reconnect
	}
}

// nodeAheadOf returns a node that claims a policy newer than version, or "". It ignores claims older than
// adoptTimeout, by when the coordinators would have adopted any policy that they had signed.
func (s *policyStream) nodeAheadOf(version uint64) string {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, h := range s.mu.holders {
		if h.claimsNewerThan(version) && time.Since(s.mu.claimedAt[h.name]) < adoptTimeout {
			return h.name
		}
	}
	return ""
}

// reported returns the names of the connected nodes that have reported their version.
func (s *policyStream) reported() map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	out := map[string]bool{}
	for _, h := range s.mu.holders {
		if !h.isCoordinator {
			out[h.name] = true
		}
	}
	return out
}

// newerVersions returns the version of each connected node whose policy is newer than the coordinators'.
func (s *policyStream) newerVersions() map[string]uint64 {
	p := s.current()
	s.mu.Lock()
	defer s.mu.Unlock()

	versions := map[string]uint64{}
	for _, h := range s.mu.holders {
		if p != nil && h.claimsNewerThan(p.Version) {
			versions[h.name] = max(versions[h.name], h.stored)
		}
	}
	return versions
}

// waitStored waits until all connected servers have stored a version, or ctx is done. It returns the sorted names
// of those that have not, including any enforcers that are not connected. Enforcers are the servers that authorize
// requests with the policy.
func (s *policyStream) waitStored(ctx context.Context, version uint64, enforcers func() []string) []string {
	for {
		pending, connected, changed := s.progress(version)
		missing := withDisconnected(pending, enforcers(), connected)
		if len(pending) == 0 { // disconnected servers are reported, but not waited for
			return missing
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return missing
		}
	}
}

// withDisconnected returns the sorted union of names and the enforcers that are not connected.
func withDisconnected(names, enforcers []string, connected map[string]bool) []string {
	union := slices.Clone(names)
	for _, name := range enforcers {
		if !connected[name] {
			union = append(union, name)
		}
	}

	slices.Sort(union)
	return slices.Compact(union)
}

// progress returns the connected servers that do not enforce a version yet, the set of all connected servers, and a
// channel that is closed when either may have changed.
func (s *policyStream) progress(version uint64) (missing []string, connected map[string]bool, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// The policy is read under the lock, so that a node with one of the coordinators' policies never seems ahead.
	newest := version
	if p := s.current(); p != nil {
		newest = max(newest, p.Version)
	}

	missing = []string{}
	connected = map[string]bool{}
	for _, h := range s.mu.holders {
		connected[h.name] = true
		isAhead := h.claimsNewerThan(newest) // such a node ignores the coordinators' policy
		if h.stored < version || isAhead {
			missing = append(missing, h.name)
		}
	}
	return missing, connected, s.mu.changed
}
