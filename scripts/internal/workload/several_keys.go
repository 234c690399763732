package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/url"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// KeySet has the keys that are in use at a time.
type KeySet struct {
	Scope  string // see Workload.Scope
	Prefix string // all keys of the set begin with Prefix
	Keys   []string

	HasSnapshots bool   // see Workload.HasSnapshots
	bundle       bundle // the bundle that spans partitions; only snapshots list it, so it is empty without them
}

// groupsPerSet is the number of groups of keys for transactions, in each set.
const groupsPerSet = 3

func (s *KeySet) group(i int) group {
	return group(fmt.Sprintf("%s{%s%d}", s.Prefix, s.Prefix, i))
}

// SeveralKeys is a client whose requests concern several keys: lists, batches and transactions. It sends
// each to a node of its own, without the Go client.
type SeveralKeys struct {
	*Session // Client is not used
	Node     func() (name, address string)
	Keys     func() KeySet
	Record   func(o history.Operation)
	Pause    time.Duration // mean time between two requests
	Timeout  time.Duration // the timeout of most requests; the others have a shorter one

	usesFullTimeout bool // no request has a shorter timeout
}

// Run sends requests until ctx is done. An error means that a response contradicts the documentation.
func (c *SeveralKeys) Run(ctx context.Context) error {
	defer closeIdleConnections()
	for ctx.Err() == nil {
		keys := c.Keys()
		var err error
		switch p := c.Random.IntN(100); {
		case p < 50:
			err = c.transact(ctx, keys.group(c.Random.IntN(groupsPerSet)))
		case p < 70:
			err = c.batch(&keys)
		default:
			err = c.list(&keys)
		}
		if err != nil {
			return err
		}
		wait.Sleep(ctx, time.Duration(c.Random.Int64N(int64(2*c.Pause)+1)))
	}
	return nil
}

func (c *SeveralKeys) timeout() time.Duration {
	if !c.usesFullTimeout && c.Random.IntN(5) == 0 {
		return Between(c.Random, 20*time.Millisecond, 500*time.Millisecond)
	}
	return c.Timeout
}

// send sends a request to one node, once, and notes the times and the node in o.
func (c *SeveralKeys) send(o *history.Operation, path string, query url.Values, body any, headers ...string) response {
	timeout := c.timeout()
	ctx, cancel := context.WithTimeout(context.Background(), timeout+time.Second)
	defer cancel()
	query.Set("timeout", timeout.String())
	var address string
	o.Client = c.Number
	o.Node, address = c.Node()
	o.Call = time.Since(c.Start)
	r := send(ctx, address, path+"?"+query.Encode(), body, headers...)
	o.Return = time.Since(c.Start)
	return r
}

func contradiction(o *history.Operation, detail string) error {
	return fmt.Errorf("%s at %s, %.3f s: the documentation does not allow this response: %s", o, o.Node, o.Call.Seconds(), detail)
}

// Between draws a duration, in whole milliseconds.
func Between(random *rand.Rand, from, to time.Duration) time.Duration {
	return from + time.Duration(random.Int64N(int64((to-from)/time.Millisecond)))*time.Millisecond
}
