package main

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
)

// cache is one server with its copies of partitions. It follows the rules in the documentation of
// cluster.Client.
type cache struct {
	client *cluster.Client
	peers  *http.Client // peers sends the messages to other servers
	shards []shard      // each partition has a shard
}

// shard is this server's copy of a partition.
type shard struct {
	mu       sync.Mutex
	lineage  uint32 // lineage changes when the partition starts empty, because all its replicas were lost
	snapshot uint64 // the sequence of the last snapshot
	entries  map[string]entry
}

// entry is a value with the sequence of its write.
type entry struct {
	Sequence uint64
	Value    []byte
}

// update is a message to a server that has a copy of a partition. Without entries, the update only confirms
// that the sender is still the primary.
type update struct {
	Partition  partition.ID
	Epoch      partition.Epoch
	Lineage    uint32
	Sequence   uint64
	IsSnapshot bool // the update has all entries below Sequence
	Entries    map[string]entry
}

func newCache(client *cluster.Client, peers http.RoundTripper) *cache {
	c := &cache{
		client: client, shards: make([]shard, client.Map().Settings.Partitions),
		peers: &http.Client{Timeout: peerTimeout, Transport: peers},
	}
	client.OnTakeover(c.takeOver)
	client.OnPartitionEvent(c.copyPartition)
	return c
}

// put writes a value as the primary of its partition.
func (c *cache) put(ctx context.Context, p *cluster.Partition, key string, value []byte) error {
	return c.client.Write(ctx, p, func(ctx context.Context, w *cluster.Write) error {
		return c.replicate(ctx, w, update{Entries: map[string]entry{key: {w.Sequence, value}}})
	})
}

// get reads a value as the primary of its partition. The other servers confirm that there is no later
// primary, so the value is the newest.
func (c *cache) get(ctx context.Context, p *cluster.Partition, key string) (e entry, found bool, err error) {
	err = c.client.Write(ctx, p, func(ctx context.Context, w *cluster.Write) error {
		s, err := c.lock(w.Partition.Number, w.Epoch, w.Partition.Configuration.Lineage)
		if err != nil {
			return err
		}
		e, found = s.entries[key]
		s.mu.Unlock()
		return c.replicate(ctx, w, update{})
	})
	return e, found, err
}

// takeOver is the hook of a new primary. It sends its entries to the other servers of the partition.
func (c *cache) takeOver(ctx context.Context, w *cluster.Write) error {
	entries, err := c.content(w.Partition)
	if err != nil {
		return err
	}
	return c.replicate(ctx, w, update{IsSnapshot: true, Entries: entries})
}

// copyPartition is the hook of a new replica. It gets all entries from the primary.
func (c *cache) copyPartition(ctx context.Context, e cluster.PartitionEvent) error {
	result, err := c.send(ctx, e.CopyFrom, "copy", update{Partition: e.Partition})
	if err != nil {
		return err
	}
	return c.apply(update{Partition: e.Partition, Epoch: e.Epoch, Lineage: e.New.Lineage, Sequence: e.Sequence, IsSnapshot: true, Entries: result.Entries})
}

// replicate sends an update to all servers that need the update. This server applies the update last, so
// every value that can be read is on all these servers.
func (c *cache) replicate(ctx context.Context, w *cluster.Write, u update) error {
	u.Partition = w.Partition.Number
	u.Epoch = w.Epoch
	u.Lineage = w.Partition.Configuration.Lineage
	u.Sequence = w.Sequence
	rejections := make([]error, len(w.Targets()))
	var sending sync.WaitGroup
	for i, target := range w.Targets() {
		sending.Go(func() {
			_, err := c.send(ctx, target, "update", u)
			if errors.Is(err, cluster.ErrStaleEpoch) || ctx.Err() != nil {
				rejections[i] = err
			} else if err != nil {
				w.MarkFailed(target)
			}
		})
	}
	sending.Wait()
	if err := errors.Join(rejections...); err != nil {
		return err
	}
	return c.apply(u)
}

// apply stores an update. Updates arrive in any order, and the highest sequence wins.
func (c *cache) apply(u update) error {
	s, err := c.lock(u.Partition, u.Epoch, u.Lineage)
	if err != nil {
		return err
	}
	defer s.mu.Unlock()
	if u.Sequence < s.snapshot {
		return errors.New("the update is older than the last snapshot")
	}
	if u.IsSnapshot {
		s.snapshot = u.Sequence
		maps.DeleteFunc(s.entries, func(_ string, e entry) bool { return e.Sequence < u.Sequence })
	}
	for key, e := range u.Entries {
		if s.entries[key].Sequence < e.Sequence {
			s.entries[key] = e
		}
	}
	return nil
}

// content returns a copy of all entries of a partition.
func (c *cache) content(p *cluster.Partition) (map[string]entry, error) {
	s, err := c.lock(p.Number, p.Epoch, p.Configuration.Lineage)
	if err != nil {
		return nil, err
	}
	defer s.mu.Unlock()
	return maps.Clone(s.entries), nil
}

// lock locks a shard for a message of this epoch, or rejects the epoch. If the partition has started
// empty since the last message, lock drops the old entries.
func (c *cache) lock(id partition.ID, epoch partition.Epoch, lineage uint32) (*shard, error) {
	p, err := c.client.GetPartitionByID(id)
	if err != nil {
		return nil, err
	}
	s := &c.shards[id]
	s.mu.Lock()
	if err := c.client.Accept(p, epoch); err != nil {
		s.mu.Unlock()
		return nil, err
	}
	if s.lineage != lineage {
		s.lineage = lineage
		s.snapshot = 0
		s.entries = map[string]entry{}
	}
	return s, nil
}
