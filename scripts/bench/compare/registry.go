package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// registryValue is about as long as the description of a service's instance.
var registryValue = bytes.Repeat([]byte("x"), 200)

// A registry is a running cluster of Holdfast or etcd, which applications use for sessions and service discovery.
type registry struct {
	processes   []*cluster.Process
	hasHashTags bool
	syncs       func(context.Context) (float64, error) // returns how often the servers have synced their WALs
	dial        func(i int) registryClient             // returns a new client of server i, modulo the number of servers
	clients     []registryClient                       // one for each server
}

// registryClient uses a store through its own Go client, in the way that its documents recommend.
type registryClient interface {
	putAll(ctx context.Context, keys []string, value []byte) error
	putExpiring(ctx context.Context, key string, ttl time.Duration) error
	// keepAlive writes a key, and renews it after each third of its TTL until ctx is done. It fails if the key expires.
	keepAlive(ctx context.Context, key string, ttl time.Duration) error
	// watch follows a prefix until ctx is done. It calls began when it will miss no further change.
	watch(ctx context.Context, prefix string, began, deleted func()) error
	// list reads the keys of a prefix with their values, and returns their number.
	list(ctx context.Context, prefix string) (int, error)
	close()
}

// withClients calls use with a client for each of the three servers.
func (r *registry) withClients(use func(*registry) error) error {
	for i := range 3 {
		c := r.dial(i)
		defer c.close()
		r.clients = append(r.clients, c)
	}
	return use(r)
}

func (r *registry) client(i int) registryClient { return r.clients[i%len(r.clients)] }

// memory returns the anonymous memory of all servers, in bytes.
func (r *registry) memory() (sum int64, err error) {
	for _, p := range r.processes {
		_, anonymous, err := p.MemoryByKind()
		if err != nil {
			return 0, err
		}
		sum += anonymous
	}
	return sum, nil
}

// withHoldfast runs three nodes and three coordinators while use runs.
func (e *etcdCommand) withHoldfast(ctx context.Context, dir string, use func(*registry) error) error {
	return cluster.Run(ctx, cluster.Options{Binary: e.Build, Dir: dir}, func(c *cluster.Cluster) error {
		defer func() { c.Kill()() }() // handovers would only take time

		r := &registry{processes: c.Processes(), hasHashTags: true}
		r.syncs = func(ctx context.Context) (float64, error) {
			return bench.SumMetric(ctx, c, "holdfast_storage_wal_commits_total")
		}
		r.dial = func(i int) registryClient {
			kv, err := client.New(client.Config{Servers: []string{c.Nodes[i%len(c.Nodes)].HTTP}, Timeout: bench.RequestTimeout})
			if err != nil {
				panic(err) // only a malformed configuration fails here
			}
			return holdfastClient{kv}
		}
		return r.withClients(use)
	})
}

// withEtcd runs three members while use runs.
func (e *etcdCommand) withEtcd(ctx context.Context, dir string, use func(*registry) error) error {
	etcd, err := e.newEtcd(dir)
	if err != nil {
		return err
	}

	r := &registry{processes: etcd.Processes}
	r.syncs = func(ctx context.Context) (sum float64, err error) {
		const name = "etcd_disk_wal_fsync_duration_seconds"
		for i, p := range etcd.Processes {
			metrics, err := (&cluster.Member{Process: p, HTTP: etcd.Targets[i]}).Metrics(ctx)
			if err != nil || metrics[name] == nil {
				return 0, errors.Join(fmt.Errorf("%s reports no %s", p.Name, name), err)
			}
			sum += float64(metrics[name].GetMetric()[0].GetHistogram().GetSampleCount())
		}
		return sum, nil
	}
	r.dial = func(i int) registryClient { return &etcdGRPC{client: dial(etcd.Targets[i%len(etcd.Targets)])} }
	return etcd.whileRunning(ctx, func() error { return r.withClients(use) })
}

type holdfastClient struct{ *client.Client }

func (c holdfastClient) close() { c.Close() }

func (c holdfastClient) putAll(ctx context.Context, keys []string, value []byte) error {
	puts := make([]client.Op, len(keys))
	for i, key := range keys {
		puts[i] = client.PutOp(key, value)
	}
	_, err := c.Batch(ctx, puts)
	return err
}

func (c holdfastClient) putExpiring(ctx context.Context, key string, ttl time.Duration) error {
	_, err := c.Put(ctx, key, registryValue, client.TTL(ttl))
	return err
}

// keepAlive sends the transaction of the recipe "Service discovery".
func (c holdfastClient) keepAlive(ctx context.Context, key string, ttl time.Duration) error {
	for isFirst := true; ; isFirst = false {
		sent := time.Now()
		result, err := c.Txn().
			If(client.Equals(key, registryValue)).
			Then(client.TouchOp(key, ttl)).
			Else(client.PutOp(key, registryValue, client.TTL(ttl))).
			Do(ctx)
		switch {
		case err != nil:
			return err
		case !result.Succeeded && !isFirst:
			return fmt.Errorf("%s has expired", key)
		case !wait.Sleep(ctx, ttl/3-time.Since(sent)):
			return ctx.Err()
		}
	}
}

func (c holdfastClient) watch(ctx context.Context, prefix string, began, deleted func()) error {
	for event, err := range c.Watch(ctx, prefix, client.WithValues()) {
		switch {
		case err != nil:
			return err
		case event.Kind == client.EventResync:
			return fmt.Errorf("the watch of %s has missed changes", prefix)
		case event.Kind == client.EventSynced:
			began()
		case event.Kind == client.EventDelete:
			deleted()
		}
	}
	return nil
}

func (c holdfastClient) list(ctx context.Context, prefix string) (count int, err error) {
	for _, err := range c.List(ctx, prefix, client.WithValues()) {
		if err != nil {
			return 0, err
		}
		count++
	}
	return count, nil
}

func (s *etcdGRPC) close() { _ = s.client.Close() }

func (s *etcdGRPC) putExpiring(ctx context.Context, key string, ttl time.Duration) error {
	_, err := s.putLeased(ctx, key, ttl)
	return err
}

// putLeased writes a key with its own lease. The TTL is rounded down to whole seconds, so etcd never starts late.
func (s *etcdGRPC) putLeased(ctx context.Context, key string, ttl time.Duration) (clientv3.LeaseID, error) {
	lease, err := s.client.Grant(ctx, int64(ttl.Seconds()))
	if err != nil {
		return 0, err
	}
	return lease.ID, s.do(ctx, clientv3.OpPut(key, string(registryValue), clientv3.WithLease(lease.ID)), nil)
}

func (s *etcdGRPC) keepAlive(ctx context.Context, key string, ttl time.Duration) error {
	lease, err := s.putLeased(ctx, key, ttl)
	if err != nil {
		return err
	}
	renewals, err := s.client.KeepAlive(ctx, lease)
	if err != nil {
		return err
	}
	for range renewals { // the channel is closed when the lease has expired, or ctx is done
	}
	return fmt.Errorf("the lease of %s is no longer renewed", key)
}

func (s *etcdGRPC) watch(ctx context.Context, prefix string, began, deleted func()) error {
	for response := range s.client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify()) {
		if err := response.Err(); err != nil {
			return err
		}
		if response.Created {
			began()
		}
		for _, event := range response.Events {
			if event.Type == clientv3.EventTypeDelete {
				deleted()
			}
		}
	}
	return ctx.Err()
}

func (s *etcdGRPC) list(ctx context.Context, prefix string) (int, error) {
	var response clientv3.OpResponse
	if err := s.do(ctx, clientv3.OpGet(prefix, clientv3.WithPrefix()), &response); err != nil {
		return 0, err
	}
	return len(response.Get().Kvs), nil
}
