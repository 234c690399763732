package lock_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/client/lock"
)

func Example() {
	node := startNode()
	defer node.Close()

	ctx := context.Background()
	c, err := client.New(client.Config{Servers: []string{node.URL}}) // as in "10.0.0.1:7070", "10.0.0.2:7070"
	if err != nil {
		panic(err)
	}
	defer c.Close()

	l, err := lock.Acquire(ctx, c, "shop/{report}", lock.Options{Value: "worker-1"})
	if err != nil {
		panic(err)
	}
	defer l.Release(ctx) //nolint:errcheck // after an error, the lock expires by itself

	_, err = lock.TryAcquire(ctx, c, "shop/{report}", lock.Options{Value: "worker-2"})
	fmt.Println("another worker must wait:", errors.Is(err, lock.ErrLocked))

	// The lock's context stops the work when the lock is lost. The check also rejects a write that was paused until then.
	result, err := c.Txn().If(l.Check()).Then(client.PutOp("shop/{report}body", []byte("done"))).Do(l.Context())
	if err != nil {
		panic(err)
	}
	fmt.Println("written under the lock:", result.Succeeded)

	// Output:
	// another worker must wait: true
	// written under the lock: true
}
