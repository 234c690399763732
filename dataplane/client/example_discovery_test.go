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

// directory is a consumer's list of instances. All of them expire during a long outage of the cluster, so it falls
// back to those that have vanished until they have had the time to register again.
type directory struct {
	listed     map[string]string // the address of each listed instance
	vanished   map[string]string // the instances that have vanished recently
	vanishedAt time.Time
}

func (d *directory) update(listed map[string]string) {
	if time.Since(d.vanishedAt) > instanceTTL {
		d.vanished = map[string]string{}
	}
	for key, address := range d.listed {
		if _, isListed := listed[key]; !isListed {
			d.vanished[key] = address
			d.vanishedAt = time.Now()
		}
	}
	d.listed = listed
}

// instances returns the instances to which requests should go.
func (d *directory) instances() map[string]string {
	if len(d.listed) == 0 && time.Since(d.vanishedAt) <= instanceTTL {
		return d.vanished
	}
	return d.listed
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

	var known directory
	for view, err := range instances.Views(ctx) {
		if err != nil { // the end of ctx is an error too
			panic(err)
		}
		listed := map[string]string{}
		for item := range view.List("") {
			listed[item.Key] = string(item.Value)
		}
		known.update(listed)

		if len(listed) > 0 {
			fmt.Println("listed:", known.instances())
			stop() // the instance shuts down
		} else if running.Err() != nil {
			fmt.Println("none is listed; falling back to", known.instances())
			return
		}
	}
	// Output:
	// listed: map[services/{api}/i-7:10.0.0.7:80]
	// none is listed; falling back to map[services/{api}/i-7:10.0.0.7:80]
}
