package peer

import (
	"maps"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// SetMap dials the nodes that are new in the map. SetMap closes the links to nodes that are gone, or
// have another address or store. SetMap does not block.
func (l *Links) SetMap(m *partition.Map) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return
	}
	old := map[partition.NodeID]*remote{}
	if nodes := l.nodes.Load(); nodes != nil {
		old = maps.Clone(*nodes)
	}
	next := make(map[partition.NodeID]*remote, len(m.Nodes))
	for i := range m.Nodes {
		n := m.Nodes[i]
		if n.ID == l.Self.Node || n.PeerAddr == "" {
			continue
		}
		r := old[n.ID]
		if r == nil || r.node.Store != n.Store || r.node.PeerAddr != n.PeerAddr {
			next[n.ID] = l.dial(n)
			continue
		}
		r.retryIfRestarted(n.Incarnation())
		next[n.ID] = r
		delete(old, n.ID)
	}
	l.nodes.Store(&next)
	for id := range old {
		l.onChange(id, false)
	}
	l.closeInBackground(old)
}

// retryIfRestarted ends the pause before the next attempt to connect, if the node has restarted.
func (r *remote) retryIfRestarted(incarnation partition.Incarnation) {
	if !r.incarnation.SupersededBy(incarnation) {
		return
	}
	r.incarnation = incarnation
	for _, link := range r.links {
		if link != nil {
			link.RetryNow()
		}
	}
}

func (l *Links) dial(n partition.Node) *remote {
	r := &remote{node: n, incarnation: n.Incarnation(), downSince: time.Now()}
	for c := Data; c <= lastClass; c++ {
		options := transport.Options{
			Certificates: l.Certificates, Logger: l.Logger, MaxMessage: maxFrame, SendBuffer: sendBuffer,
			Handshake: func() []byte {
				h := handshake{Cluster: l.Cluster.ID(), Self: l.Self, Class: c, Target: n.ID, TargetStore: n.Store}
				if self, known := l.Cluster.Map().Node(l.Self.Node); known {
					h.Addr = self.PeerAddr
				}
				return h.append(nil)
			},
			Verify: func(theirs []byte, peer *certs.Peer) (any, error) {
				h, err := decodeHandshake(theirs)
				if err == nil {
					err = peer.Check(certs.Node, string(h.Self.Node))
				}
				if err == nil {
					err = verifyListener(&h, l.Cluster, &n)
				}
				return nil, err
			},
		}
		if c == Data {
			options.Handler = linkHandler{links: l, remote: r}
		}
		r.links[c] = l.Network.Dial(n.PeerAddr, options)
	}
	return r
}

// closeInBackground closes links without waiting until their last bytes are sent.
func (l *Links) closeInBackground(gone map[partition.NodeID]*remote) {
	for _, r := range gone {
		for _, link := range r.links {
			if link != nil {
				l.closing.Go(func() { _ = link.Close() }) // replicas repeat messages that were lost
			}
		}
	}
}

// Close closes all links, and waits for them.
func (l *Links) Close() {
	l.mu.Lock()
	l.closed = true
	if nodes := l.nodes.Swap(nil); nodes != nil {
		l.closeInBackground(*nodes)
	}
	l.mu.Unlock()
	l.closing.Wait()
}

// linkHandler reports when the data link to a node goes up or down. Other nodes send no messages
// and no requests on links that this node dialed.
type linkHandler struct {
	links  *Links
	remote *remote
}

func (h linkHandler) Up(c transport.Conn) { h.links.setConnected(h.remote, c, true) }

func (h linkHandler) Down(c transport.Conn, _ error) { h.links.setConnected(h.remote, c, false) }

func (h linkHandler) Message(transport.Conn, []byte) {}

func (h linkHandler) Request(_ transport.Conn, _ []byte, reply func(body []byte)) { reply(nil) }

// setConnected records and reports the state of a data link, unless another link to the node has
// replaced that link. The end of a connection does not count if the link has a newer one.
func (l *Links) setConnected(r *remote, c transport.Conn, up bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if nodes := l.nodes.Load(); nodes == nil || (*nodes)[r.node.ID] != r || !up && r.conn != c {
		return
	}
	r.conn = c
	r.downSince = time.Time{}
	if !up {
		r.downSince = time.Now()
	}
	l.onChange(r.node.ID, up)
}
