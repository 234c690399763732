package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

const keys = 1000

// useKeys writes or reads all keys, each through a random node that runs.
func (d *demo) useKeys(ctx context.Context, write bool) error {
	var clients []*client.Client
	for _, m := range d.running() {
		c, err := client.New(d.user.config(m.HTTP))
		if err != nil {
			return err
		}
		defer c.Close()
		clients = append(clients, c)
	}
	var mu sync.Mutex
	roles := map[string]int{}
	start := time.Now()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(32)
	for i := range keys {
		group.Go(func() error {
			c := clients[rand.IntN(len(clients))]
			key := fmt.Sprintf("user:%04d", i)
			value := fmt.Sprintf("the value of user %d", i)
			var info client.ResponseInfo
			if write {
				result, err := c.Put(ctx, key, []byte(value))
				if err != nil {
					return err
				}
				info = result.Info
			} else {
				got, err := c.Get(ctx, key)
				if err != nil {
					return err
				}
				if string(got.Data) != value {
					return fmt.Errorf("%s has the value %q, want %q", key, got.Data, value)
				}
				info = got.Info
			}
			mu.Lock()
			defer mu.Unlock()
			roles[info.Role]++
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	say("%d requests in %.1f s: %d reached the key's primary, %d a secondary, %d another node.",
		keys, time.Since(start).Seconds(), roles["primary"], roles["replica"], roles["none"])
	return nil
}

// startLoad writes and reads keys of its own until stop is called. stop prints the number
// of requests, and returns the errors.
func (d *demo) startLoad(ctx context.Context) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	var group errgroup.Group
	var mu sync.Mutex
	slowest := time.Duration(0)
	servers := d.cluster.HTTPAddresses()
	for i := range 8 {
		group.Go(func() error {
			config := d.user.config(servers...)
			config.RoundRobin = true
			c, err := client.New(config)
			if err != nil {
				return err
			}
			defer c.Close()
			for n := 0; ctx.Err() == nil; n++ {
				key, value := fmt.Sprintf("load:%d:%d", i, n%100), strconv.Itoa(n)
				start := time.Now()
				_, err := c.Put(context.WithoutCancel(ctx), key, []byte(value))
				took := time.Since(start)
				if err != nil {
					return err
				}
				got, err := c.Get(context.WithoutCancel(ctx), key)
				if err == nil && string(got.Data) != value {
					err = errors.New(key + " has the value " + string(got.Data) + ", want " + value)
				}
				if err != nil {
					return err
				}
				d.served.Add(2)
				mu.Lock()
				slowest = max(slowest, took)
				mu.Unlock()
			}
			return nil
		})
	}
	return sync.OnceValue(func() error {
		cancel()
		err := group.Wait()
		if err == nil {
			say("The load sent %d requests in all, and none failed. The slowest write took %d ms.", d.served.Load(), slowest.Milliseconds())
		}
		return err
	})
}
