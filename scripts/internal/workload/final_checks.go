package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// mustApply sends an operation once, and records it. The cluster must be fully replicated: an operation that
// is not applied is an error.
func (c *Client) mustApply(o *history.Operation) error {
	o.Client = c.Number
	err := c.execute(o, false)
	if err == nil && o.Outcome != history.Applied {
		err = fmt.Errorf("%s %s in a fully replicated cluster: %s", o.Kind, o.Key, o.Detail)
	}
	return err
}

// ReadKeys reads keys once, with a new client of that number. A read that fails is an error.
func (w *Workload) ReadKeys(ctx context.Context, number int, keys []string) error {
	c, err := w.newClient(number, 0)
	if err != nil {
		return err
	}
	defer c.Close()

	for _, key := range keys {
		if err := errors.Join(c.mustApply(&history.Operation{Kind: history.Get, Key: key}), ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

// CheckNode checks one node with a new client of that number. The node must list all keys, and read and write
// the keys in use. A value with a TTL must expire there, even after a write that keeps the TTL.
func (w *Workload) CheckNode(ctx context.Context, number int, m *cluster.Member) error {
	c, err := w.newClientOf(m, number, 0)
	if err != nil {
		return err
	}
	defer c.Close()

	expiring := history.Operation{
		Kind:  history.Put,
		Key:   "expires-" + m.Name,
		Value: c.NewValue(),
		TTL:   200 * time.Millisecond,
	}
	if err := c.mustApply(&expiring); err != nil {
		return fmt.Errorf("at %s: %w", m.Name, err)
	}

	// The condition fails if the value has expired already.
	keeping := history.Operation{
		Client:   c.Number,
		Kind:     history.Swap,
		Key:      expiring.Key,
		Expected: expiring.Value,
		IfMatch:  expiring.ETag,
		Value:    c.NewValue(),
		KeepTTL:  true,
	}
	if err := c.execute(&keeping, false); err != nil {
		return fmt.Errorf("at %s: %w", m.Name, err)
	}

	var operations []history.Operation
	for _, key := range w.keys(time.Since(w.Start)).Keys {
		operations = append(operations, history.Operation{Kind: history.Get, Key: key}, history.Operation{
			Kind:  history.Put,
			Key:   key,
			Value: c.NewValue(),
		})
	}
	for i := range operations {
		if err := c.mustApply(&operations[i]); err != nil {
			return fmt.Errorf("at %s: %w", m.Name, err)
		}
	}
	if err := NewSeveralKeys(w, number, 0).listThrough(m.Name, m.URL(), w.UncheckedUpTo); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return wait.Until(ctx, expiring.Key+" has expired", func(context.Context) error {
		read := history.Operation{Kind: history.Get, Key: expiring.Key}
		if err := c.mustApply(&read); err != nil || !read.Found {
			return err
		}
		return errors.New("the value still exists")
	})
}

// WriteLast returns a function that writes a key, with a new client of that number, for Watching.Await.
func (w *Workload) WriteLast(number int) func(key string) (string, error) {
	return func(key string) (string, error) {
		c, err := w.newClient(number, 0)
		if err != nil {
			return "", err
		}
		defer c.Close()
		value := c.NewValue()
		return value, c.mustApply(&history.Operation{Kind: history.Put, Key: key, Value: value})
	}
}

// WaitForHashChecks waits, for at most 30 s, until the primaries have compared the hashes
// of all replicas. It fails if any comparison since the start of the nodes found a
// difference, or if a node other than the damaged ones has quarantined a replica.
func WaitForHashChecks(ctx context.Context, c *cluster.Cluster, partitions int, damaged ...*cluster.Member) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	const quarantined = "holdfast_replicas_quarantined_total"
	before := -1.0
	return c.Wait(ctx, "all replicas are compared", func(ctx context.Context) error {
		wait.Sleep(ctx, 250*time.Millisecond) // the metrics cost the nodes much CPU time
		equal := 0.0
		different := 0.0
		corrupt := 0.0
		for _, m := range c.Nodes {
			metrics, err := m.Metrics(ctx)
			if err != nil {
				return err
			}
			if metrics[quarantined] == nil { // the metric was renamed, so a sum of 0 would prove nothing
				return fmt.Errorf("%s has no metric %s", m.Name, quarantined)
			}
			equal += metrics.Sum("holdfast_hash_checks_total", "result", "equal")
			different += metrics.Sum("holdfast_hash_checks_total", "result", "different")
			if !slices.Contains(damaged, m) {
				corrupt += metrics.Sum(quarantined)
			}
		}

		if different+corrupt > 0 {
			return fmt.Errorf("replicas differ: %v hash checks found a difference, %v corrupt replicas were quarantined",
				different, corrupt)
		}

		if before < 0 {
			before = equal
		}
		// Each partition is checked once in an interval. After twice as many checks as there
		// are partitions, each had one.
		if equal-before < float64(2*partitions) {
			return fmt.Errorf("%v hash checks have ended, want %d", equal-before, 2*partitions)
		}
		return nil
	})
}
