package redis

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter"
	"github.com/holdfast-io/holdfast/partition"
)

// flushRequest asks another node to empty its cache. Every other request is a digest.
const flushRequest = "flush"

// ScriptCall sends a request to HandleScriptRequest of another node, and returns the reply, or nil.
type ScriptCall func(ctx context.Context, to partition.NodeID, request string, timeout time.Duration) []byte

// HandleScriptRequest empties the cache, or returns the cached script that another node asks for, or nil. It does not
// block.
func (s *Server) HandleScriptRequest(request string) []byte {
	if request == flushRequest {
		s.scripts.flush()
		return nil
	}
	text, _ := s.scripts.get(request)
	return text
}

// findScript returns the script with the given digest. It also asks the other nodes, because a client behind a load
// balancer may have sent the script to one of them.
func (c *conn) findScript(name []byte) ([]byte, bool) {
	if len(name) != digestLength {
		return nil, false
	}

	digest := strings.ToLower(string(name))
	if text, ok := c.server.scripts.get(digest); ok {
		return text, true
	}
	c.askOtherNodes(digest)
	return c.server.scripts.get(digest)
}

// askOtherNodes sends a request to all connected nodes, and caches the first reply that matches the digest. Because a
// node may be paused, the commands that run together spend at most a third of their timeout on such waits.
func (c *conn) askOtherNodes(request string) {
	s := c.server
	m := s.backend.Map()
	timeout := min(s.limits.Timeout/3-c.timeWaited, c.timeLeft())
	if m == nil || s.callNode == nil || timeout <= 0 {
		return
	}

	began := time.Now()
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	defer func() { c.timeWaited += time.Since(began) }()

	// Every node may reply with a script. Without memory for them, the client gets NOSCRIPT and sends the text itself.
	memory := s.requests.ResponseMemory.NewReservation()
	defer memory.Release()
	c.output.flushLarge()
	if request != flushRequest && !memory.Grow(ctx, (len(m.Nodes)-1)*maxScriptBytes, timeout) {
		return
	}

	var calls sync.WaitGroup
	for i := range m.Nodes {
		id := m.Nodes[i].ID
		if id == s.backend.Self() || s.backend.NodeState(id) != "live" {
			continue
		}
		calls.Go(func() {
			// No reply matches a flushRequest, which therefore waits for all nodes.
			if text := s.callNode(ctx, id, request, timeout); interpreter.Digest(text) == request {
				s.scripts.add(text)
				cancel()
			}
		})
	}
	calls.Wait()
}
