package redis

import "github.com/holdfast-io/holdfast/transport/budget"

// maxDecodedBytes limits a decodedCache. It is enough for the collection with the most elements.
const maxDecodedBytes = 16 << 20

// decodedCache accounts for the collections that stay decoded between the commands of a transaction or a script.
// Without it, each SADD of a transaction would decode and encode the whole set. It takes only memory that is free, so a
// shortage makes the commands slower, but never makes them wait.
type decodedCache struct {
	server      *Server
	reservation *budget.Reservation // nil until the size exceeds minShare
	sizes       map[*value]int
	bytes       int // the sum of sizes
}

// update accounts for the values that a command has just used, and encodes those for which there is no memory.
func (c *decodedCache) update(values []*value) {
	for _, v := range values {
		c.bytes -= c.sizes[v]
		delete(c.sizes, v)
		if v.decoded == nil {
			continue
		}

		size := v.decoded.Footprint()
		if !c.reserve(c.bytes + size) {
			v.encode()
			continue
		}
		if c.sizes == nil {
			c.sizes = map[*value]int{}
		}
		c.sizes[v] = size
		c.bytes += size
	}
}

func (c *decodedCache) reserve(bytes int) bool {
	if bytes <= minShare { // a job may hold this much without a reservation
		return true
	}
	if c.reservation == nil {
		c.reservation = c.server.requests.ResponseMemory.NewReservation()
	}
	return bytes <= maxDecodedBytes && c.reservation.TryGrow(bytes)
}

// flush encodes all collections, and releases their memory.
func (c *decodedCache) flush() {
	for v := range c.sizes {
		v.encode()
	}
	c.release()
}

// release frees the memory without encoding the collections, for a job that discards its values.
func (c *decodedCache) release() {
	c.reservation.Release()
	*c = decodedCache{server: c.server}
}
