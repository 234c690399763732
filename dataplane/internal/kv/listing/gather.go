package listing

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Cluster is what Gather needs from a node. All methods are safe for concurrent use.
type Cluster interface {
	// Self returns this node's ID.
	Self() partition.NodeID
	// Map returns the newest partition map, or nil if the node has none yet.
	Map() *partition.Map
	// List returns a page of the partitions that a node can serve now, and the other partitions. The
	// node may be this one.
	List(ctx context.Context, node partition.NodeID, q *Query, partitions []partition.ID) (Page, []partition.ID)
}

var (
	// ErrNotPlaced means that the cluster has no partitions yet.
	ErrNotPlaced = errors.New("the cluster has no partitions yet")
	// ErrNoMemory means that there is no memory for the pages.
	ErrNoMemory = errors.New("no memory for a page")
)

// The wait between two rounds of requests doubles from minBackoff up to maxBackoff.
const (
	minBackoff = 5 * time.Millisecond
	maxBackoff = 200 * time.Millisecond
)

// largeItemOverhead is an upper bound for the size of an item without its value, in bytes.
const largeItemOverhead = 4096

// Gather returns a page of the whole cluster. It asks this node first, and then the primaries of the
// other partitions. A partition that no node can serve yet is retried until ctx is done, because a page must cover all
// partitions. A large value gets its own page. ctx must have a deadline.
//
// Gather calls reserve whenever the memory that it needs changes, with the new total in bytes, and fails with
// ErrNoMemory if reserve returns false. It needs a whole page for a node only while it asks that node. The last call
// is for the returned page.
func Gather(ctx context.Context, c Cluster, q *Query, reserve func(bytes int) bool) (Page, error) {
	m := c.Map()
	if m == nil || len(m.Partitions) == 0 {
		return Page{}, ErrNotPlaced
	}
	if id, ok := onlyPartition(q, len(m.Partitions)); ok {
		return GatherFrom(ctx, c, q, []partition.ID{id}, reserve)
	}

	all := make([]partition.ID, len(m.Partitions))
	for i := range all {
		all[i] = partition.ID(i)
	}
	return GatherFrom(ctx, c, q, all, reserve)
}

// GatherFrom is like Gather, but lists only the given partitions. The page is empty if none of them can contain keys
// that match the query. GatherFrom does not modify partitions.
func GatherFrom(
	ctx context.Context, c Cluster, q *Query, partitions []partition.ID, reserve func(bytes int) bool,
) (Page, error) {
	m := c.Map()
	if m == nil || len(m.Partitions) == 0 {
		return Page{}, ErrNotPlaced
	}
	partitionCount := len(m.Partitions)
	if id, ok := onlyPartition(q, partitionCount); ok {
		partitions = slices.DeleteFunc(slices.Clone(partitions), func(other partition.ID) bool { return other != id })
	}

	for {
		pages, err := collectPages(ctx, c, q, partitions, reserve)
		if err != nil {
			return Page{}, err
		}
		page := Combine(q, pages)
		if !page.startsWithOmittedValue() {
			return page, nil // the items share the memory of all pages, which collectPages has left reserved
		}

		large, ok, err := fetchOmittedValue(ctx, c, q, &page, partitionCount, reserve)
		if err != nil {
			return Page{}, err
		}
		if ok {
			return large, nil
		}
	}
}

// fetchOmittedValue replaces a page whose first value was too large for it with a page of one complete item. ok is
// false if the key was deleted meanwhile or its value has grown, in which case the caller must start over. The result
// reuses the memory of page.Offsets.
func fetchOmittedValue(
	ctx context.Context, c Cluster, q *Query, page *Page, partitionCount int, reserve func(bytes int) bool,
) (_ Page, ok bool, _ error) {
	// The key's partition is listed again, because another key may come first by now.
	omitted := &page.Items[0]
	single := *q
	single.Limit = 1
	single.MaxBytes = omitted.Size + largeItemOverhead
	id := partition.Of(omitted.Name, partitionCount)
	pages, err := collectPages(ctx, c, &single, []partition.ID{id}, reserve)
	if err != nil {
		return Page{}, false, err
	}

	// A key after the omitted one will not do, because other partitions may have keys between the two.
	found := pages[0].Items
	hasValue := len(found) == 1 && !found[0].IsOmitted
	if !hasValue || bytes.Compare(found[0].Name, omitted.Name) > 0 {
		return Page{}, false, nil
	}
	return Page{Items: found, More: true, Offsets: replaceOffsets(page.Offsets, pages[0].Offsets)}, true, nil
}

// Count returns the number of keys per database in the given partitions, asking the nodes as Gather does. Each
// partition's numbers are linearizable, but the partitions are read at different times. An expired value counts until
// its deletion is applied. Before cluster version 3, all keys count towards database 0.
//
// expiring counts the keys with a TTL. It is nil unless withExpiring is set and the cluster version is at least 3.
func Count(
	ctx context.Context, c Cluster, partitions []partition.ID, withExpiring bool,
) (sum database.Sizes, expiring *database.Sizes, err error) {
	m := c.Map()
	if m == nil || len(m.Partitions) == 0 {
		return sum, nil, ErrNotPlaced
	}

	q := &Query{Count: true, ByDatabase: m.ClusterVersion >= partition.ClusterVersion3, Limit: 1, MaxBytes: 1}
	if withExpiring && q.ByDatabase {
		q.Expiring = true
		expiring = new(database.Sizes)
	}

	reserveNothing := func(int) bool { return true } // the pages of a count contain no items
	pages, err := collectPages(ctx, c, q, partitions, reserveNothing)
	if err != nil {
		return sum, expiring, err
	}

	// A page sets Databases if the query has ByDatabase, and Count otherwise.
	for i := range pages {
		sum[0] += int64(pages[i].Count)
		if sizes := pages[i].Databases; sizes != nil {
			sum.Add(sizes)
		}
		if sizes := pages[i].Expiring; sizes != nil && q.Expiring {
			expiring.Add(sizes)
		}
	}
	return sum, expiring, nil
}

// replaceOffsets returns offsets with newer ones for some partitions. It overwrites old.
func replaceOffsets(old, newer []PartitionOffset) []PartitionOffset {
	isReplaced := func(p PartitionOffset) bool {
		return slices.ContainsFunc(newer, func(n PartitionOffset) bool { return n.Partition == p.Partition })
	}
	return append(slices.DeleteFunc(old, isReplaced), newer...)
}

// onlyPartition returns the partition that contains all matching keys, or false if they may be anywhere.
func onlyPartition(q *Query, count int) (partition.ID, bool) {
	if q.IsKey {
		return partition.Of(q.Prefix, count), true
	}
	return partition.OfPrefix(q.Prefix, count)
}

// MaxPageBytes returns how much memory the page of one node may take.
func (q *Query) MaxPageBytes() int {
	if q.Values {
		return q.MaxBytes
	}
	return min(q.MaxBytes, q.Limit*largeItemOverhead)
}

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

// collectPages returns pages that together cover all the missing partitions. It retries until ctx is done.
func collectPages(
	ctx context.Context, c Cluster, q *Query, missing []partition.ID, reserve func(int) bool,
) (pages []Page, err error) {
	if len(missing) == 0 {
		return nil, nil
	}

	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		pages, missing, err = collectOnce(ctx, c, q, missing, pages, reserve)
		if err != nil {
			return nil, err
		}
		if len(missing) == 0 {
			return pages, nil
		}
		if !wait.Sleep(ctx, backoff) {
			return nil, fmt.Errorf("%d partitions did not respond in time, %s among them", len(missing), missing[0])
		}
	}
}

// collectOnce makes one attempt at each of the wanted partitions. It appends the new pages to the given ones, and also
// returns the partitions that are still missing.
func collectOnce(
	ctx context.Context, c Cluster, q *Query, wanted []partition.ID, pages []Page, reserve func(int) bool,
) ([]Page, []partition.ID, error) {
	// This node lists whatever it can serve itself.
	if !reserve(bytesOf(pages) + q.MaxPageBytes()) {
		return nil, nil, ErrNoMemory
	}
	localPage, remote := c.List(ctx, c.Self(), q, wanted)
	if hasServed := len(remote) < len(wanted); hasServed {
		pages = append(pages, localPage)
	}

	// The primaries list the rest.
	groups, unasked := byPrimary(c, remote)
	divided := q.dividedAmong(len(groups))
	if !reserve(bytesOf(pages) + len(groups)*divided.MaxPageBytes()) {
		return nil, nil, ErrNoMemory
	}
	pages, unserved := askPrimaries(ctx, c, divided, groups, pages)

	// Adjust the reservation to the actual size of the pages.
	if !reserve(bytesOf(pages)) {
		return nil, nil, ErrNoMemory
	}
	return pages, append(unasked, unserved...), nil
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

// askPrimaries asks nodes for their partitions, all at once. It appends the nodes' pages to the given ones, and also
// returns the partitions that are still missing.
func askPrimaries(
	ctx context.Context, c Cluster, q *Query, groups map[partition.NodeID][]partition.ID, pages []Page,
) (_ []Page, missing []partition.ID) {
	type result struct {
		page      Page
		hasServed bool
		unserved  []partition.ID
	}

	results := make(chan result, len(groups))
	for node, ids := range groups {
		go func() {
			page, unserved := c.List(ctx, node, q, ids)
			results <- result{page: page, hasServed: len(unserved) < len(ids), unserved: unserved}
		}()
	}

	for range groups {
		r := <-results
		if r.hasServed {
			pages = append(pages, r.page)
		}
		missing = append(missing, r.unserved...)
	}
	return pages, missing
}
