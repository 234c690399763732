package backup

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"iter"
	"sync/atomic"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// parallelPartitions is how many partitions EachPartition works on at a time.
const parallelPartitions = 8

// EachPartition calls do for the partitions from first on, for several at a time. The first error ends all calls.
func (m *Manifest) EachPartition(ctx context.Context, first int, do func(context.Context, partition.ID) error) error {
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(parallelPartitions)
	for id := first; id < len(m.Partitions) && running.Err() == nil; id++ {
		group.Go(func() error { return do(running, partition.ID(id)) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return ctx.Err()
}

// Read passes the contents of a partition to a visitor, and verifies them as capture.Decode does.
func (r Repository) Read(ctx context.Context, m *Manifest, id partition.ID, v capture.Visitor) error {
	p := &m.Partitions[id]
	if err := capture.Decode(id, p.point(), r.pieces(ctx, m, p.Snapshot), r.pieces(ctx, m, p.Entries), v); err != nil {
		return fmt.Errorf("backup %s, %v: %w", m.Name, id, err)
	}
	return nil
}

// pieces returns the pieces in some blocks. It has one block in memory at a time.
func (r Repository) pieces(ctx context.Context, m *Manifest, blocks []Block) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for _, b := range blocks {
			path := m.Objects[b.Object].path()
			data, err := r.Bucket.Get(ctx, path, b.Offset, b.Size)
			var pieces [][]byte
			if err == nil {
				pieces, err = decodeBlock(data, b.Checksum)
			} else if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, io.ErrUnexpectedEOF) {
				yield(nil, err)
				return
			}
			if err != nil {
				yield(nil, fmt.Errorf("%w: %s at byte %d: %w", ErrCorrupt, path, b.Offset, err))
				return
			}
			for _, piece := range pieces {
				if !yield(piece, nil) {
					return
				}
			}
		}
	}
}

var errMalformed = errors.New("malformed")

// decodeBlock returns the pieces of a block.
func decodeBlock(block []byte, checksum uint32) (pieces [][]byte, err error) {
	if crc32.Checksum(block, castagnoli) != checksum {
		return nil, errors.New("wrong checksum")
	}
	d, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxBlockBytes))
	if err != nil {
		return nil, err
	}
	defer d.Close()
	if block, err = d.DecodeAll(block, nil); err != nil {
		return nil, err
	}
	r := codec.NewReader("block", errMalformed, block)
	for len(r.Rest()) > 0 && r.Err() == nil {
		pieces = append(pieces, r.Bytes(r.Uvarint("length"), "piece"))
	}
	return pieces, r.End()
}

// Totals count the contents of a backup, or of a part of it.
type Totals struct {
	Keys    int64 `json:"keys"`
	Bytes   int64 `json:"bytes"`               // the size of keys and values
	Results int64 `json:"idempotency_results"` // the results of requests with an Idempotency-Key
}

// Add adds other totals. It is safe for concurrent use.
func (t *Totals) Add(more Totals) {
	atomic.AddInt64(&t.Keys, more.Keys)
	atomic.AddInt64(&t.Bytes, more.Bytes)
	atomic.AddInt64(&t.Results, more.Results)
}

// Verify reads a whole backup. It compares all checksums, and each partition with its primary's rolling hash.
func (r Repository) Verify(ctx context.Context, m *Manifest) (Totals, error) {
	var all Totals
	err := m.EachPartition(ctx, 0, func(ctx context.Context, id partition.ID) error {
		var own Totals
		err := r.Read(ctx, m, id, capture.Visitor{
			Value: func(v capture.Value) error {
				if other := partition.Of(v.Key, len(m.Partitions)); other != id {
					return fmt.Errorf("%w: the key %q belongs to %v", ErrCorrupt, v.Key, other)
				}
				own.Keys++
				own.Bytes += int64(len(v.Key) + len(v.Value))
				return nil
			},
			Remembered: func(capture.Remembered) error { own.Results++; return nil },
		})
		all.Add(own)
		return err
	})
	return all, err
}
