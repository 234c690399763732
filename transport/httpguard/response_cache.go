package httpguard

import "sync"

// ResponseCache keeps a response body that is expensive to encode. The body is encoded once for
// each state, by one request at a time. All readers share the body's memory.
type ResponseCache[State comparable] struct {
	mu    sync.Mutex
	state State
	body  []byte
}

// Get returns the body for a state. Get calls encode if the cached body is of another state.
// The caller must not modify the body.
func (c *ResponseCache[State]) Get(state State, encode func() []byte) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.body == nil || c.state != state {
		c.state, c.body = state, encode()
	}
	return c.body
}
