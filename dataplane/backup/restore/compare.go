package restore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// ErrDiffers means that the contents of a cluster differ from those of a backup.
var ErrDiffers = errors.New("the restored cluster differs from the backup")

// keyCounts counts the keys without and with a TTL.
type keyCounts struct{ lasting, expiring int64 }

// compareKeys reads the selected keys of a partition from the cluster, and passes each value, or nil, to compare.
func (r *Restore) compareKeys(
	ctx context.Context, b batcher, id partition.ID, s selection,
	compare func(got *client.Value, want capture.Value) error,
) (counts keyCounts, err error) {
	var want []capture.Value // the values whose reads are pending, in order
	b.checkResults = func(results []client.OpResult) error {
		batch := want[:len(results)]
		want = want[len(results):]
		for i := range results {
			if err := compare(results[i].Value, batch[i]); err != nil {
				return err
			}
		}
		return nil
	}

	t, err := r.read(ctx, id, s, func(key string, v capture.Value) error {
		v.Key = []byte(key)
		v.Value = bytes.Clone(v.Value)
		want = append(want, v)
		return b.add(ctx, client.GetOp(key), len(key)+len(v.Value))
	}, nil /* visitExpired */)
	if err != nil {
		return counts, err
	}

	// A key that has expired since it was written may still be listed.
	counts = keyCounts{lasting: t.Keys - t.expiring, expiring: t.expiring + t.expired}
	return counts, b.flush(ctx)
}

// verify compares the value, format and TTL of each key with the cluster, and then checks that the cluster has no other
// keys. It rewrites a partition that differs, because a retried command would skip that partition as already written.
//
// This run of the restore has written all keys with a TTL, and none of those TTLs counts from before the time began.
func (f *fullRestore) verify(ctx context.Context, p *passes, began time.Time) error {
	var lasting, expiring atomic.Int64
	err := p.run(ctx, stageVerification, 0 /* first */, func(ctx context.Context, b batcher, id partition.ID) error {
		compare := func(got *client.Value, want capture.Value) error {
			return compareValue(got, want, time.Since(began))
		}
		counts, err := f.compareOrRewrite(ctx, b, id, compare)
		lasting.Add(counts.lasting)
		expiring.Add(counts.expiring)
		return err
	})
	if err != nil {
		return err
	}
	if p.damage != nil {
		return nil // a damaged partition has an unknown number of keys
	}
	return f.checkNoExtraKeys(ctx, keyCounts{lasting: lasting.Load(), expiring: expiring.Load()})
}

// compareOrRewrite compares a partition with the cluster. If they differ, it writes and compares it once more.
func (f *fullRestore) compareOrRewrite(
	ctx context.Context, b batcher, id partition.ID, compare func(got *client.Value, want capture.Value) error,
) (keyCounts, error) {
	counts, err := f.compareKeys(ctx, b, id, selection{}, compare)
	if !errors.Is(err, ErrDiffers) {
		return counts, err
	}

	if _, err := f.writeKeys(ctx, b, id, selection{}); err != nil {
		return counts, err
	}
	return f.compareKeys(ctx, b, id, selection{}, compare)
}

// checkNoExtraKeys returns ErrDiffers if the cluster contains more keys of either kind than the backup.
func (f *fullRestore) checkNoExtraKeys(ctx context.Context, want keyCounts) error {
	var got keyCounts
	reportedAt := time.Now()
	for item, err := range f.restorer.List(ctx, "", client.PerKey(), client.PageSize(10_000)) {
		if err != nil {
			return err
		}
		if item.HasTTL {
			got.expiring++
		} else {
			got.lasting++
		}
		if got.expiring > want.expiring || got.lasting > want.lasting {
			return fmt.Errorf("%w: it has more keys", ErrDiffers)
		}

		if f.Progress != nil && time.Since(reportedAt) >= progressInterval {
			reportedAt = time.Now()
			f.Progress(Progress{Stage: stageCount, Items: got.lasting + got.expiring})
		}
	}
	return nil
}

// compareValue compares what a cluster has returned, or nil, with a value that was restored at most age ago.
func compareValue(got *client.Value, want capture.Value, age time.Duration) error {
	age += age / 10    // clock rates may differ by 10 %
	age += time.Second // the partition's clock for TTLs is rounded, and may be ahead on a new primary
	wantType := cmp.Or(want.Format.ContentType(), "application/octet-stream")

	difference := ""
	switch {
	case got == nil && want.TTL > 0 && want.TTL <= age:
		return nil // the value may have expired
	case got == nil:
		difference = "is missing"
	case !bytes.Equal(got.Data, want.Value):
		difference = "has another value"
	case got.ContentType != wantType || got.ContentEncoding != want.Format.ContentEncoding():
		difference = fmt.Sprintf("has the type %q and the encoding %q, want %q",
			got.ContentType, got.ContentEncoding, want.Format)
	case !isPlausibleTTL(got.ExpiresIn, want.TTL, age):
		difference = fmt.Sprintf("expires in %v, and had %v left", got.ExpiresIn, want.TTL)
	default:
		return nil
	}
	return fmt.Errorf("%w: the key %q %s", ErrDiffers, want.Key, difference)
}

// isPlausibleTTL reports whether got can remain of a TTL that was written at most age ago. Zero means no TTL.
func isPlausibleTTL(got, written, age time.Duration) bool {
	if got == 0 || written == 0 {
		return got == written
	}
	return written-age <= got && got <= written
}
