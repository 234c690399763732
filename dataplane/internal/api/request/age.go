package request

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// CheckMaxAge returns an error unless the value of a setting is a valid maximum age of connections.
func CheckMaxAge(setting string, maxAge time.Duration) error {
	if maxAge != 0 && maxAge < time.Second {
		return fmt.Errorf("%s: %v, want at least 1s, or 0 for no limit", setting, maxAge)
	}
	return nil
}

// Lifetime limits how long a client stays connected to this node. Because clients then choose a node again, a node
// that has restarted regains its share of them. The zero value never ends.
type Lifetime struct{ end time.Time }

// NewLifetime begins a lifetime of between half and all of maxAge, chosen at random so that clients do not reconnect
// all at once. A maxAge of 0 means no limit.
func NewLifetime(maxAge time.Duration) Lifetime {
	if maxAge == 0 {
		return Lifetime{}
	}
	return Lifetime{time.Now().Add(maxAge - rand.N(maxAge/2))}
}

// IsOver reports whether the client should reconnect.
func (l Lifetime) IsOver() bool { return !l.end.IsZero() && time.Until(l.end) <= 0 }
