package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"
)

var errScanNeedsUpgrade = errors.New("a scan requires cluster version 6: " +
	"upgrade all servers and coordinators, and run holdfast upgrade finish")

// Entry is a key with its value.
type Entry struct {
	Key   string
	Value []byte
}

// Scan iterates over the keys that begin with a prefix, or over all keys if the prefix is empty. Any server with a
// Config.Storage may call it. It visits the partitions one after another, so the keys are not sorted, and it holds
// only one page of up to 2 MiB in memory. The loop may call the client, for example to delete the key.
//
// Scan yields each key that exists throughout the scan exactly once, also during failovers and moves, with a value
// that is no older than the start of the scan. It is not a snapshot: it may or may not show a write that is made in
// the meantime, or one that has failed with ErrOutcomeUnknown. No key is yielded twice.
//
// Each page needs the primary and min-in-sync replicas, and is retried for up to 10 seconds. An error is the last thing
// that Scan yields, and means that keys may be missing.
func (c *Client) Scan(ctx context.Context, prefix string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		if c.kv == nil {
			yield(Entry{}, errNoStorage)
			return
		}

		// The number of partitions never changes, but it is unknown until the first page has waited for a placement.
		request := kvRequest{Kind: scanRequest, Prefix: prefix, From: prefix}
		for request.Partition == 0 || int(request.Partition) < len(c.Map().Partitions) {
			p, err := c.kv.fetchPage(ctx, request)
			if err != nil {
				yield(Entry{}, fmt.Errorf("scan %v: %w", request.Partition, err))
				return
			}
			for _, record := range p.Records {
				if !yield(Entry{Key: record.Key, Value: bytes.Clone(record.Value)}, nil) {
					return
				}
			}

			request.From = p.Next
			if p.isLast() {
				request.Partition++
				request.From = prefix
			}
		}
	}
}

// fetchPage runs a scanRequest at the partition's primary.
func (k *kv) fetchPage(ctx context.Context, r kvRequest) (result page, err error) {
	_, err = k.retry(ctx, r, func(ctx context.Context, r kvRequest) (Change, error) {
		p, err := k.c.GetPartitionByID(r.Partition)
		switch {
		case err != nil:
		case !k.hasVersion6():
			err = errScanNeedsUpgrade
		case p.primary == nil:
			err = k.c.explainNoPrimary(p)
		case k.c.IsPrimary(p):
			result, err = k.servePage(ctx, &r)
		default:
			var reply kvReply
			reply, err = k.peers.call(ctx, p.primary, r)
			result = reply.Page
		}
		return Change{}, err
	})
	return result, err
}

// servePage serves a scanRequest. A round without changes first confirms that this server is still the primary, and
// therefore has every write that was acknowledged before the request.
func (k *kv) servePage(ctx context.Context, r *kvRequest) (page, error) {
	if p, err := k.c.GetPartitionByID(r.Partition); err != nil || !k.c.IsPrimary(p) {
		return page{}, errors.Join(ErrNotPrimary, err)
	}
	if !k.hasVersion6() { // the sender's map is newer
		return page{}, errScanNeedsUpgrade
	}
	if _, err := k.serveInRound(ctx, r.Partition, r, time.Now()); err != nil {
		return page{}, err
	}
	return k.replica(r.Partition).readPage(ctx, r.From, r.Prefix)
}
