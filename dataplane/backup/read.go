package backup

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"iter"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// parallelPartitions is how many partitions EachPartition works on at a time.
const parallelPartitions = 8

// maxCauses is how many causes the text of a DamageError includes.
const maxCauses = 10

// DamageError lists the damaged partitions of a backup. It wraps their errors.
type DamageError struct {
	Partitions []partition.ID
	causes     []error
}

// Error implements error.
func (e *DamageError) Error() string {
	causes := errors.Join(e.causes[:min(len(e.causes), maxCauses)]...)
	return fmt.Sprintf("%v\ndamaged partitions: %d", causes, e.Partitions)
}

// Unwrap returns the error of each partition.
func (e *DamageError) Unwrap() []error { return e.causes }

// EachPartition calls do for the partitions from first on, for several at a time. It continues after damaged
// partitions, and then returns a *DamageError. Any other error ends all calls.
func (m *Manifest) EachPartition(ctx context.Context, first int, do func(context.Context, partition.ID) error) error {
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(parallelPartitions)
	causes := make([]error, len(m.Partitions))
	for id := first; id < len(m.Partitions) && running.Err() == nil; id++ {
		group.Go(func() error {
			err := do(running, partition.ID(id))
			if errors.Is(err, ErrCorrupt) || errors.Is(err, capture.ErrCorrupt) {
				causes[id] = err
				return nil
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err // some partitions may not have been visited
	}

	var damage DamageError
	for id, err := range causes {
		if err != nil {
			damage.Partitions = append(damage.Partitions, partition.ID(id))
			damage.causes = append(damage.causes, err)
		}
	}
	if len(damage.causes) == 0 {
		return nil
	}
	return &damage
}

// Read passes the contents of a partition to a visitor, and verifies them as capture.Decode does.
// A partition that a partial backup lacks has no contents: see Manifest.CheckWhole.
func (r Repository) Read(ctx context.Context, m *Manifest, id partition.ID, v capture.Visitor) error {
	if _, isMissing := slices.BinarySearch(m.Missing, id); isMissing {
		return nil
	}
	p := &m.Partitions[id]
	snapshot := r.pieces(ctx, m, p.Snapshot)
	entries := r.pieces(ctx, m, p.Entries)
	if err := capture.Decode(id, p.point(), m.Decisions, snapshot, entries, v); err != nil {
		return fmt.Errorf("backup %s, %v: %w", m.Name, id, err)
	}
	return nil
}

// pieces returns the pieces in the given blocks, which are the units that package capture delivered. It keeps one block
// in memory at a time.
func (r Repository) pieces(ctx context.Context, m *Manifest, blocks []Block) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for _, b := range blocks {
			frame, err := r.readBlock(ctx, m.key, m.Objects[b.Object], b)
			if err != nil {
				yield(nil, err)
				return
			}
			pieces, err := decodeBlock(frame)
			if err != nil {
				yield(nil, blockError(m.Objects[b.Object], b, err))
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

// readBlock returns the verified zstd frame of a block.
func (r Repository) readBlock(ctx context.Context, k key, o Object, b Block) ([]byte, error) {
	data, err := r.Bucket.Get(ctx, o.path(), b.Offset, b.Size)
	switch {
	case isDamage(err):
		return nil, blockError(o, b, err)
	case err != nil:
		return nil, err
	case crc32.Checksum(data, castagnoli) != b.Checksum:
		return nil, blockError(o, b, errors.New("wrong checksum"))
	}

	if data, err = k.open(o.path(), b.Offset, data); err != nil {
		return nil, blockError(o, b, err)
	}
	return data, nil
}

// isDamage reports whether an error of Bucket.Get is the file's fault. A bad sector is, but a failing bucket is not.
func isDamage(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.EIO)
}

func blockError(o Object, b Block, cause error) error {
	return fmt.Errorf("%w: %s at byte %d: %w", ErrCorrupt, o.path(), b.Offset, cause)
}

var errMalformed = errors.New("malformed")

func decompress(frame []byte) ([]byte, error) {
	d, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxBlockBytes))
	if err != nil {
		return nil, err
	}
	defer d.Close()
	return d.DecodeAll(frame, nil)
}

// decodeBlock returns the pieces of a block.
func decodeBlock(block []byte) (pieces [][]byte, err error) {
	if block, err = decompress(block); err != nil {
		return nil, err
	}

	r := codec.NewReader("block", errMalformed, block)
	for len(r.Rest()) > 0 && r.Err() == nil {
		length := r.Uvarint("length")
		pieces = append(pieces, r.Bytes(length, "piece"))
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
// With a *DamageError, the totals are those of the intact partitions. inDoubt lists the keys that may lack a committed
// write, because a partial backup lacks their transaction's home, the partition that decides whether it commits.
func (r Repository) Verify(ctx context.Context, m *Manifest) (all Totals, inDoubt []string, err error) {
	undecided := make([][]string, len(m.Partitions))
	err = m.EachPartition(ctx, 0 /* first */, func(ctx context.Context, id partition.ID) error {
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
			Remembered: func(capture.Remembered) error {
				own.Results++
				return nil
			},
			Undecided: func(key []byte, home partition.ID) {
				if slices.Contains(m.Missing, home) {
					undecided[id] = append(undecided[id], string(key))
				}
			},
		})
		if err != nil {
			return err
		}
		all.Add(own)
		return nil
	})
	return all, slices.Concat(undecided...), err
}
