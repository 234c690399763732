package listing

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// The wait between two rounds of requests doubles from minBackoff up to maxBackoff.
const (
	minBackoff = 5 * time.Millisecond
	maxBackoff = 200 * time.Millisecond
)

// maxRemoteBytes limits the pages of all other nodes together, so that they fit into the smallest response memory.
const maxRemoteBytes = 12 << 20

// dividedAmong returns the query to send to each of that many nodes, so that their pages fit into maxRemoteBytes.
func (q *Query) dividedAmong(nodes int) *Query {
	if nodes*q.MaxPageBytes() <= maxRemoteBytes {
		return q
	}
	divided := *q
	divided.MaxBytes = max(maxRemoteBytes/nodes, largeItemOverhead)
	return &divided
}

func bytesOf(pages []Page) (n int) {
	for i := range pages {
		n += pages[i].Bytes()
	}
	return n
}

// collector accumulates the pages of the nodes for one query.
type collector struct {
	cluster Cluster
	query   *Query
	pages   []Page
	missing []partition.ID // the partitions that no page covers yet
}

// collectPages returns pages that together cover the partitions. It retries until ctx is done.
func collectPages(
	ctx context.Context, cluster Cluster, q *Query, partitions []partition.ID, reserve func(int) bool,
) ([]Page, error) {
	if len(partitions) == 0 {
		return nil, nil
	}

	c := collector{cluster: cluster, query: q, missing: partitions}
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		if err := c.askOnce(ctx, reserve); err != nil {
			return nil, err
		}
		if len(c.missing) == 0 {
			return c.pages, nil
		}
		if !wait.Sleep(ctx, backoff) {
			return nil, fmt.Errorf("%d partitions did not respond in time, %s among them", len(c.missing), c.missing[0])
		}
	}
}

// askOnce makes one attempt at each of the missing partitions.
func (c *collector) askOnce(ctx context.Context, reserve func(int) bool) error {
	// This node lists whatever it can serve itself.
	if !reserve(bytesOf(c.pages) + c.query.MaxPageBytes()) {
		return ErrNoMemory
	}
	localPage, remote := c.cluster.List(ctx, c.cluster.Self(), c.query, c.missing)
	if hasServed := len(remote) < len(c.missing); hasServed {
		c.pages = append(c.pages, localPage)
	}

	// The primaries list the rest.
	groups, unasked := byPrimary(c.cluster, remote)
	divided := c.query.dividedAmong(len(groups))
	if !reserve(bytesOf(c.pages) + len(groups)*divided.MaxPageBytes()) {
		return ErrNoMemory
	}
	c.missing = unasked
	c.askPrimaries(ctx, divided, groups)

	// Adjust the reservation to the actual size of the pages.
	if !reserve(bytesOf(c.pages)) {
		return ErrNoMemory
	}
	return nil
}

// byPrimary groups partitions by their primaries. It returns those without a primary on another node as missing.
func byPrimary(
	c Cluster, partitions []partition.ID,
) (groups map[partition.NodeID][]partition.ID, missing []partition.ID) {
	groups = map[partition.NodeID][]partition.ID{}
	m := c.Map()
	for _, id := range partitions {
		var primary partition.NodeID
		if m != nil && int(id) < len(m.Partitions) {
			primary = m.Partitions[id].Primary
		}

		if primary == "" || primary == c.Self() { // this node was just asked
			missing = append(missing, id)
			continue
		}
		groups[primary] = append(groups[primary], id)
	}
	return groups, missing
}

// askPrimaries asks nodes for their partitions, all at once. It adds their pages, and notes the partitions that they
// have not served as missing.
func (c *collector) askPrimaries(ctx context.Context, q *Query, groups map[partition.NodeID][]partition.ID) {
	type result struct {
		page      Page
		hasServed bool
		unserved  []partition.ID
	}

	cluster := c.cluster // the goroutines do not share the collector
	results := make(chan result, len(groups))
	for node, ids := range groups {
		go func() {
			page, unserved := cluster.List(ctx, node, q, ids)
			results <- result{page: page, hasServed: len(unserved) < len(ids), unserved: unserved}
		}()
	}

	for range groups {
		r := <-results
		if r.hasServed {
			c.pages = append(c.pages, r.page)
		}
		c.missing = append(c.missing, r.unserved...)
	}
}
