package lock

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Owner is the owner of a lock, or the leader of an election. The zero value means that there is none.
type Owner struct {
	Value string // the owner's Options.Value
	Token int64  // the owner's fencing token, or term; above 0
}

// GetOwner returns the current owner of a lock.
func GetOwner(ctx context.Context, c *client.Client, name string) (Owner, error) {
	k, err := keysOf(name)
	if err != nil {
		return Owner{}, err
	}
	owner, _, err := k.read(ctx, c)
	return owner, err
}

// read returns the owner, and the ETag of the lock's key. Both are zero if the lock is free.
func (k keys) read(ctx context.Context, c *client.Client) (owner Owner, etag string, err error) {
	result, err := c.Txn().Then(client.GetOp(k.lock), client.GetOp(k.token)).Do(ctx)
	if err != nil {
		return Owner{}, "", fmt.Errorf("read lock %q: %w", k.name, err)
	}

	lock := result.Results[0].Value
	token := result.Results[1].Value
	if lock == nil {
		return Owner{}, "", nil
	}

	_, owner.Value, _ = strings.Cut(string(lock.Data), " ") // a random ID precedes the owner's value
	if token != nil {
		owner.Token, _ = strconv.ParseInt(string(token.Data), 10, 64) // malformed text yields 0
	}
	if owner.Token <= 0 {
		return Owner{}, "", fmt.Errorf("read lock %q: %s has no token; another client has written the lock's keys",
			k.name, k.token)
	}
	return owner, lock.ETag, nil
}

// Observe yields the current owner of a lock, and then each change. It may skip an owner that held the lock only
// briefly. It retries through node failures, and ends when ctx is done or after yielding any other error. If its
// node is cut off from the cluster, it learns of a change up to 30 s late, or not at all unless the client knows another
// node. Silence therefore does not prove that the last owner still holds the lock.
func Observe(ctx context.Context, c *client.Client, name string) iter.Seq2[Owner, error] {
	return func(yield func(Owner, error) bool) {
		k, err := keysOf(name)
		if err != nil {
			yield(Owner{}, err)
			return
		}

		// resumeAfter handles the result of a request, and reports whether to read the owner again.
		resumeAfter := func(err error) bool {
			switch {
			case ctx.Err() != nil:
				return false
			case err == nil:
				return true
			case errors.Is(err, client.ErrNotFound), errors.Is(err, client.ErrNotModified), isTemporary(err):
				// The lock is free, the wait has timed out, or a node has failed.
				wait.Sleep(ctx, retryDelay)
				return true
			default:
				yield(Owner{}, err)
				return false
			}
		}

		previous := Owner{Token: -1} // differs from every real result, so that the first one is always yielded
		for {
			owner, etag, err := k.read(ctx, c)
			if err != nil {
				if resumeAfter(err) {
					continue
				}
				return
			}
			if owner != previous && !yield(owner, nil) {
				return
			}
			previous = owner

			_, err = c.Wait(ctx, k.lock, etag, client.IgnoreTTL()) // a renewal changes only the TTL
			if !resumeAfter(err) {
				return
			}
		}
	}
}
