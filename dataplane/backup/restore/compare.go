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

// ErrDiffers means that a cluster does not have what a backup has.
var ErrDiffers = errors.New("the restored cluster differs from the backup")

// Compare reads each key of the backup from the cluster, and compares value, format and TTL. Then it
// checks that the cluster has no other keys. began is the start of the restore; values may have expired since.
func (r *Restore) Compare(ctx context.Context, began time.Time) error {
	c, err := client.New(r.Client)
	if err != nil {
		return err
	}
	defer c.Close()
	var lasting, expiring atomic.Int64
	err = r.Manifest.EachPartition(ctx, 0, func(ctx context.Context, id partition.ID) error {
		var want []capture.Value
		b := batcher{client: c, check: func(results []client.OpResult) (err error) {
			for i := 0; i < len(results) && err == nil; i++ {
				err = compareValue(results[i].Value, want[i], time.Since(began))
			}
			want = want[len(results):]
			return err
		}}
		err := r.Repository.Read(ctx, r.Manifest, id, capture.Visitor{Value: func(v capture.Value) error {
			if v.TTL == 0 {
				lasting.Add(1)
			} else {
				expiring.Add(1)
			}
			v.Key = bytes.Clone(v.Key)
			v.Value = bytes.Clone(v.Value)
			want = append(want, v)
			return b.add(ctx, client.GetOp(string(v.Key)), len(v.Key)+len(v.Value))
		}})
		if err != nil {
			return err
		}
		return b.flush(ctx)
	})
	if err != nil {
		return err
	}
	for item, err := range c.List(ctx, "", client.PageSize(10_000)) {
		left := &lasting
		if item.HasTTL {
			left = &expiring
		}
		if err != nil {
			return err
		} else if left.Add(-1) < 0 {
			return fmt.Errorf("%w: it has more keys", ErrDiffers)
		}
	}
	return nil
}

// compareValue compares what a cluster has returned, or nil, with a value that was restored at most age ago.
func compareValue(got *client.Value, want capture.Value, age time.Duration) error {
	age += time.Second // logged times are rounded, and a new primary may be ahead
	difference := ""
	switch {
	case got == nil && want.TTL > 0 && want.TTL <= age:
		return nil
	case got == nil:
		difference = "is missing"
	case !bytes.Equal(got.Data, want.Value):
		difference = "has another value"
	case got.ContentType != cmp.Or(want.Format.ContentType(), "application/octet-stream") || got.ContentEncoding != want.Format.ContentEncoding():
		difference = fmt.Sprintf("has the type %q and the encoding %q, want %q", got.ContentType, got.ContentEncoding, want.Format)
	case (got.ExpiresIn == 0) != (want.TTL == 0) || got.ExpiresIn > want.TTL || got.ExpiresIn < want.TTL-age:
		difference = fmt.Sprintf("expires in %v, and had %v left", got.ExpiresIn, want.TTL)
	default:
		return nil
	}
	return fmt.Errorf("%w: the key %q %s", ErrDiffers, want.Key, difference)
}
