package listing

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// The wait between two rounds of requests doubles from minBackoff up to maxBackoff. The first waits are short,
// because a partition often lacks only the Finish of a transaction, which is one commit away.
const (
	minBackoff = time.Millisecond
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
//
// Because hashes spread the keys evenly, a node contributes only its share of a page, and asking each node for a whole
// page would multiply the traffic by the number of nodes. The collector therefore asks for shares first. Keys with one
// hash tag are neighbours on one node, however, so it asks a node again, for a whole page, if its share was too small.
type collector struct {
	cluster Cluster
	query   *Query
	pages   []Page
	missing []partition.ID // the partitions that no page covers yet
	total   int            // the number of partitions to list

	wantsWholePages bool // a share was too small
}

// collectPages returns pages that together cover the partitions. It retries until ctx is done.
func collectPages(
	ctx context.Context, cluster Cluster, q *Query, partitions []partition.ID, reserve func(int) bool,
) ([]Page, error) {
	if len(partitions) == 0 {
		return nil, nil
	}

	c := collector{cluster: cluster, query: q, missing: partitions, total: len(partitions)}
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		if err := c.askOnce(ctx, reserve); err != nil {
			return nil, err
		}
		if len(c.missing) == 0 {
			c.dropSmallShares()
			if len(c.missing) == 0 {
				return c.pages, nil
			}
			continue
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

	// The primaries list the rest. That includes this node if it has discarded its page because of expiring values.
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

// byPrimary groups partitions by their primaries. It returns those without a primary as missing.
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

		if primary == "" {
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
		share := *q
		share.Limit = c.limitFor(ids)
		go func() {
			page, unserved := cluster.List(ctx, node, &share, ids)
			if page.More && len(page.Items) == share.Limit && share.Limit < q.Limit {
				isUnserved := func(id partition.ID) bool { return slices.Contains(unserved, id) }
				page.shareOf = slices.DeleteFunc(slices.Clone(ids), isUnserved)
			}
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

// withMargin returns how many items to request from a node that has some number of them on average. Chance makes small
// samples uneven, and runs of hash tags do so for large ones.
func withMargin(average int) int {
	return average + average/4 + 3*int(math.Sqrt(float64(average))) + 16
}

// limitFor returns how many items to request from a node that lists some of the partitions.
func (c *collector) limitFor(ids []partition.ID) int {
	q := c.query
	if c.wantsWholePages || len(q.Delimiter) > 0 { // every node may list the same common prefixes
		return q.Limit
	}

	// If the previous page has ended with a hash tag, all keys of this one may have that tag too.
	if m := c.cluster.Map(); m != nil {
		if id, hasTag := partition.OfPrefix(q.Position(), len(m.Partitions)); hasTag && slices.Contains(ids, id) {
			return q.Limit
		}
	}
	return min(q.Limit, withMargin(q.Limit*len(ids)/c.total))
}

// dropSmallShares drops the shares that end before the combined page would be full, and notes their partitions as
// missing. A share is replaced instead of continued, because a page shows each partition at one point in time.
func (c *collector) dropSmallShares() {
	var kept []Page
	for _, p := range c.pages {
		isTooSmall := p.shareOf != nil && c.countUpTo(p.Items[len(p.Items)-1].Name) < c.query.Limit
		if !isTooSmall {
			kept = append(kept, p)
			continue
		}
		c.missing = append(c.missing, p.shareOf...)
		c.wantsWholePages = true
	}
	c.pages = kept
}

// countUpTo returns how many items of the pages come no later than a name.
func (c *collector) countUpTo(name []byte) (count int) {
	for _, p := range c.pages {
		count += sort.Search(len(p.Items), func(i int) bool { return c.query.compare(p.Items[i].Name, name) > 0 })
	}
	return count
}
