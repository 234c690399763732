package client_test

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// instanceTTL is how long a crashed instance stays listed. Two thirds of it must outlast a failover.
const instanceTTL = 15 * time.Second

// keepAlive keeps an instance registered until ctx is done, and then removes it.
func keepAlive(ctx context.Context, c *client.Client, key string, address []byte) {
	ticker := time.NewTicker(instanceTTL / 3)
	defer ticker.Stop()

	// A cancelled request could still be applied after the deletion below. Config.Timeout limits each request instead.
	requests := context.WithoutCancel(ctx)
	for ctx.Err() == nil {
		// The transaction renews the key. It writes the key the first time, and again if the key has expired.
		_, err := c.Txn().
			If(client.Equals(key, address)).
			Then(client.TouchOp(key, instanceTTL)).
			Else(client.PutOp(key, address, client.TTL(instanceTTL))).
			Do(requests)
		if err != nil {
			fmt.Println("registration failed; retrying:", err)
		}

		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}

	if _, err := c.Delete(requests, key); err != nil {
		fmt.Println("deregistration failed; the key will expire:", err)
	}
}

// An instance of a service registers its address, and a consumer follows the list of instances.
func Example_serviceDiscovery() {
	c, err := client.New(client.Config{Servers: servers()}) // name several nodes, so that renewals survive a failure
	if err != nil {
		panic(err)
	}
	defer c.Close()
	ctx := context.Background()

	// The instance usually runs in another process.
	var instance sync.WaitGroup
	defer instance.Wait()
	running, stop := context.WithCancel(ctx)
	defer stop()
	instance.Go(func() { keepAlive(running, c, "services/{api}/i-7", []byte("10.0.0.7:80")) })

	// IgnoreTTL spares the consumer the renewals.
	instances, err := c.Mirror(ctx, "services/{api}/", client.IgnoreTTL())
	if err != nil {
		panic(err)
	}
	defer instances.Close()

	for view, err := range instances.Views(ctx) {
		if err != nil { // the end of ctx is an error too
			panic(err)
		}
		if view.Len() == 0 && running.Err() != nil {
			fmt.Println("no instance is left")
			return
		}
		for item := range view.List("") {
			fmt.Println(item.Key, "is at", string(item.Value))
			stop() // the instance shuts down
		}
	}
	// Output:
	// services/{api}/i-7 is at 10.0.0.7:80
	// no instance is left
}
