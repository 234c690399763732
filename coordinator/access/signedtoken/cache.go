package signedtoken

import (
	"crypto/sha256"
	"math"
	"sync"
	"unsafe"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/holdfast-io/holdfast/coordinator/access"
)

// cacheEntrySize is the memory of a cached token without the subject's name, in bytes.
const cacheEntrySize = 256

// Cache keeps the claims of the most recently used tokens, by the tokens' hashes. It is safe for concurrent use.
type Cache struct {
	mu     sync.Mutex
	claims *simplelru.LRU[access.Hash, *access.Claims]
	free   int64 // the unused memory, in bytes
}

// NewCache returns a cache that grows to the given number of bytes.
func NewCache(bytes int64) *Cache {
	c := &Cache{free: bytes}
	release := func(_ access.Hash, evicted *access.Claims) { c.free += sizeOf(evicted) }
	c.claims, _ = simplelru.NewLRU(math.MaxInt, release) // only a size below 1 is an error
	return c
}

// Get returns the claims of a token, if they are cached.
func (c *Cache) Get(token string) (*access.Claims, bool) {
	hash := hashOf(token)

	c.mu.Lock()
	defer c.mu.Unlock()
	return c.claims.Get(hash)
}

// Add caches the claims of a verified token.
func (c *Cache) Add(token string, claims *access.Claims) {
	hash := hashOf(token)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.claims.Remove(hash)
	c.claims.Add(hash, claims)
	c.free -= sizeOf(claims)
	for c.free < 0 {
		c.claims.RemoveOldest()
	}
}

func sizeOf(c *access.Claims) int64 { return cacheEntrySize + int64(len(c.Name())) }

// hashOf avoids copying the token on every request, which is safe because the hash only reads it.
func hashOf(token string) access.Hash {
	return sha256.Sum256(unsafe.Slice(unsafe.StringData(token), len(token)))
}
