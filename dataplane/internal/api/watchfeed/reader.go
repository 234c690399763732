package watchfeed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// pageKeys and pageBytes limit a page of a watch's initial contents.
	pageKeys  = 1000
	pageBytes = 1 << 20
	// readTimeout is how long a watch waits for partitions that no node can serve. Then the client
	// tries another node.
	readTimeout = 10 * time.Second
	// silentReplicaWait is how long a watch waits for an unreachable replica when the others have dropped the changes
	// that it needs. Then it starts over, because a dead node stays in the map for minutes.
	silentReplicaWait = 3 * time.Second
	// retryInterval is the time between two attempts to get changes.
	retryInterval = 50 * time.Millisecond
)

// A reader reads the initial contents of one watch, and the changes that it has missed. It implements watch.Reader.
type reader struct {
	ctx     context.Context // cancelled when the watch ends
	request watch.Request
	lists   listing.Cluster
	fetcher *Fetcher
	stopped <-chan struct{} // Config.Stopped
	fenced  func() error
}

// Page implements watch.Reader. With offsetsOnly it reads the smallest possible page: one key without its value.
func (r *reader) Page(after []byte, offsetsOnly bool) (listing.Page, error) {
	ctx, cancel := context.WithTimeout(r.ctx, readTimeout)
	defer cancel()

	q := &listing.Query{
		Prefix:   []byte(r.request.Text),
		IsKey:    r.request.IsKey,
		After:    after,
		Limit:    pageKeys,
		MaxBytes: pageBytes,
		Values:   r.request.Values,
		Offsets:  true,

		OmitsExpired: !offsetsOnly,
		Began:        time.Now(),
	}
	if offsetsOnly {
		q.Limit = 1
		q.Values = false
	}
	return listing.Gather(ctx, r.lists, q, r.request.Memory.HoldPage)
}

// Changes implements watch.Reader. It asks this node's replica first, and then the others.
func (r *reader) Changes(p watch.Poll, isDown func() bool) (watch.Batch, error) {
	ctx, cancel := context.WithTimeout(r.ctx, readTimeout)
	defer cancel()

	id := p.Partitions[0].Partition
	from := p.Partitions[0].At
	startedAt := time.Now()
	for ctx.Err() == nil {
		m := r.fetcher.cluster.Map()
		if !m.Placed() || m.Partitions[id].Lineage != from.Lineage {
			return watch.Batch{}, watch.ErrNoHistory
		}

		nodes := nodesOf(m.Partitions[id].Replicas, r.fetcher.self)
		missing := 0 // the replicas that have dropped the entries
		for _, node := range nodes {
			b, ok := r.fetcher.Fetch(ctx, node, p)
			switch {
			case !ok || b.Lineage != from.Lineage:
				// The replica did not reply or has not caught up, so a later attempt may succeed.
			case b.IsMissing:
				missing++
			case b.Span() > 0:
				return b, nil
			}
		}

		// Beginning again needs all partitions, so the watch would lose the healthy ones too while this one is down.
		if isDown() {
			return watch.Batch{}, watch.ErrDown
		}
		hasWaitedInVain := missing > 0 && time.Since(startedAt) > silentReplicaWait
		if missing == len(nodes) || hasWaitedInVain {
			return watch.Batch{}, watch.ErrNoHistory
		}
		wait.Sleep(ctx, retryInterval)
	}

	if r.ctx.Err() != nil {
		return watch.Batch{}, context.Cause(r.ctx)
	}
	return watch.Batch{}, fmt.Errorf("no replica of %s has replied in time", id)
}

// nodesOf returns the nodes that host the replicas. This node comes first, because asking it costs no round trip.
func nodesOf(replicas []partition.Replica, self partition.NodeID) (nodes []partition.NodeID) {
	for _, c := range replicas {
		nodes = append(nodes, c.Node)
		if c.Node == self {
			last := len(nodes) - 1
			nodes[0], nodes[last] = nodes[last], nodes[0]
		}
	}
	return nodes
}

func (r *reader) Skip(p watch.Poll) ([]watch.Batch, error) {
	return r.fetcher.skip(r.ctx, p)
}

func (r *reader) Await(ready <-chan struct{}) error {
	_, err := r.receive(ready, nil)
	return err
}

func (r *reader) AwaitFor(ready <-chan struct{}, d time.Duration) (isReady bool, _ error) {
	return r.receive(ready, time.After(d))
}

// receive waits for a token or for the timeout, or returns why the watch must end.
func (r *reader) receive(ready <-chan struct{}, timeout <-chan time.Time) (isReady bool, _ error) {
	select {
	case <-ready:
		return true, nil
	case <-timeout:
		return false, nil
	case <-r.ctx.Done():
		return false, context.Cause(r.ctx)
	case <-r.stopped:
		return false, r.fenced()
	}
}

func (r *reader) Map() *partition.Map { return r.fetcher.cluster.Map() }

// Now does not read the clock of leases, because the hub compares the result with the times that Hub.Flush receives
// from time.Now. These times affect only the pace of a watch.
func (r *reader) Now() time.Time { return time.Now() }

const (
	// MinFetches is the smallest size of Fetcher.fetches. A batch may contain a value of the largest size.
	MinFetches = 4
	// maxSkips is the size of Fetcher.skips.
	maxSkips = 32
)

var errTooManySkips = errors.New("too many watches are resuming at once")

// A Fetcher sends the polls with which single watches read what they have missed. It is safe for concurrent use.
type Fetcher struct {
	self    partition.NodeID
	local   *Source
	links   *peer.Links
	cluster peer.Cluster

	// fetches limits the polls for entries. A watch cannot reserve their memory, because the size of a batch is unknown
	// until it has arrived.
	fetches *budget.Slots
	// skips limits the watches that wait for Skip polls, whose replies are small.
	skips *budget.Slots
	// silent contains the nodes whose last poll got no reply. Each value is an *atomic.Bool that is set during a probe.
	silent sync.Map
}

// Fetch returns one node's batch for a poll of a single partition.
func (f *Fetcher) Fetch(ctx context.Context, node partition.NodeID, p watch.Poll) (watch.Batch, bool) {
	if node != f.self {
		if f.isSilent(node) {
			f.probe(node)
			return watch.Batch{}, false
		}
		release, ok := f.fetches.Acquire(ctx, readTimeout)
		if !ok {
			return watch.Batch{}, false
		}
		defer release()

		if f.isSilent(node) { // the previous holder of the slot may have timed out
			return watch.Batch{}, false
		}
	}

	// The poll has a timeout of its own. Waiting for it even if the client has left keeps the slot occupied, and lets
	// the watch charge its client for the work.
	replies := make(chan []watch.Batch, 1)
	f.send(node, p, replies)
	batches := <-replies
	if len(batches) != 1 || batches[0].Partition != p.Partitions[0].Partition {
		return watch.Batch{}, false
	}
	return batches[0], true
}

// skip sends each partition of a Skip poll to one of its replicas, and returns the batches of those that reply.
func (f *Fetcher) skip(ctx context.Context, p watch.Poll) (batches []watch.Batch, _ error) {
	release, ok := f.skips.Acquire(ctx, readTimeout)
	if !ok {
		return nil, cmp.Or(context.Cause(ctx), errTooManySkips)
	}
	defer release()

	m := f.cluster.Map()
	if !m.Placed() {
		return nil, nil
	}

	byNode := f.assignNodes(m, p.Partitions)
	replies := make(chan []watch.Batch, len(byNode))
	for node, partitions := range byNode {
		p.Partitions = partitions
		f.send(node, p, replies)
	}
	for range byNode {
		batches = append(batches, <-replies...)
	}
	return batches, nil
}

// assignNodes chooses a replica for each partition, and probes the silent nodes that it passes over.
func (f *Fetcher) assignNodes(m *partition.Map, partitions []watch.Followed) map[partition.NodeID][]watch.Followed {
	byNode := map[partition.NodeID][]watch.Followed{}
	for _, followed := range partitions {
		for _, node := range nodesOf(m.Partitions[followed.Partition].Replicas, f.self) {
			if !f.isSilent(node) {
				byNode[node] = append(byNode[node], followed)
				break
			}
			f.probe(node)
		}
	}
	return byNode
}

// send polls a node, which may be this one. It always puts one result into replies, which must have room for it.
func (f *Fetcher) send(node partition.NodeID, p watch.Poll, replies chan<- []watch.Batch) {
	if node == f.self {
		r, _ := p.Read(f.local.Read, maxPollBytes)
		replies <- r.Batches
		return
	}

	f.links.Poll(node, &p, func(r *watch.PollResult) {
		if r == nil {
			f.silent.LoadOrStore(node, new(atomic.Bool))
			replies <- nil
			return
		}
		replies <- r.Batches
	})
}

// isSilent reports whether a node has failed to reply to its last poll. Polls of such a node would occupy all slots
// until they time out, so it gets only probes.
func (f *Fetcher) isSilent(node partition.NodeID) bool {
	_, isSilent := f.silent.Load(node)
	return isSilent
}

// probe sends an empty poll to a silent node, unless one is in flight. A reply ends the node's silence.
func (f *Fetcher) probe(node partition.NodeID) {
	value, isSilent := f.silent.Load(node)
	if !isSilent {
		return
	}
	isProbing := value.(*atomic.Bool)
	if wasProbing := isProbing.Swap(true); wasProbing {
		return
	}

	f.links.Poll(node, &watch.Poll{}, func(r *watch.PollResult) {
		if r != nil {
			f.silent.Delete(node)
		}
		isProbing.Store(false)
	})
}
