package restore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// Existing determines what Prefix does if the cluster already contains keys with the prefix.
type Existing uint8

// These are the choices. Only OverwriteExisting replaces a value: the others write each key on the condition that it is
// absent, which its primary checks.
const (
	RejectExisting Existing = iota
	KeepExisting
	OverwriteExisting
)

// Prefix restores the keys that begin with prefix into a cluster that is serving clients, replacing the prefix with
// to. It never deletes a key. selected counts the unexpired matching keys in the backup, and kept counts those that
// were not written because they already had a value.
//
// At the end, Prefix checks that each key exists. It skips this check with KeepExisting, because clients are using
// those keys: some expire or are deleted in the meantime, and a retry would bring them back.
func (r *Restore) Prefix(
	ctx context.Context, prefix, to string, existing Existing,
) (selected backup.Totals, kept int64, err error) {
	c, err := client.New(r.Client)
	if err != nil {
		return backup.Totals{}, 0, err
	}
	defer c.Close()

	cluster, err := c.Cluster(ctx)
	if err != nil {
		return backup.Totals{}, 0, err
	}
	if err := r.checkClusterVersion(cluster.ClusterVersion); err != nil {
		return backup.Totals{}, 0, err
	}
	if existing == RejectExisting {
		if err := checkEmpty(ctx, c, to); err != nil {
			return backup.Totals{}, 0, err
		}
	}

	if err := r.measureAge(ctx, c); err != nil {
		return backup.Totals{}, 0, err
	}

	malformed := malformedCollections{keys: map[string]bool{}}
	s := selection{prefix: prefix, to: to, skips: malformed.check}
	began := r.aging.ttlsCountFrom()
	var keptKeys atomic.Int64
	p := newPasses(r, batcher{client: c, keepsValues: existing != OverwriteExisting, kept: &keptKeys})
	err = p.run(ctx, stageKeys, 0 /* first */, func(ctx context.Context, b batcher, id partition.ID) error {
		t, err := r.writeKeys(ctx, b, id, s)
		selected.Add(t.Totals)
		r.ttls.add(t)
		return err
	})
	kept = keptKeys.Load()
	if err != nil {
		return selected, kept, explainPrefixError(err, existing)
	}

	if existing != KeepExisting {
		if err := r.verifyPresent(ctx, p, s, began); err != nil {
			return selected, kept, explainPrefixError(err, existing)
		}
	}
	if p.damage != nil {
		err = fmt.Errorf("%w. The keys of all other partitions are restored", p.damage)
	}
	return selected, kept, errors.Join(err, malformed.err())
}

// malformedCollections collects the keys whose values have the content type of a Redis collection, but not its JSON.
// Releases up to 0.8.0 stored such values, and a cluster that serves clients now rejects them. Prefix leaves them out,
// because one of them would otherwise stop every attempt to restore the other keys.
type malformedCollections struct {
	mu   sync.Mutex
	keys map[string]bool // a set, because each pass meets the keys again
}

// check reports whether a value is a malformed collection, and records its key. It is safe for concurrent use.
func (m *malformedCollections) check(v capture.Value) (isMalformed bool) {
	t, isCollection := collection.TypeOf(string(v.Format))
	if !isCollection {
		return false
	}
	if _, err := collection.Decode(t, v.Value); err == nil {
		return false
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.keys[string(v.Key)] = true
	return true
}

// err returns an error that names the first keys, or nil if there are none. The passes must have ended.
func (m *malformedCollections) err() error {
	if len(m.keys) == 0 {
		return nil
	}

	const maxNamedKeys = 10
	named := slices.Sorted(maps.Keys(m.keys))[:min(len(m.keys), maxNamedKeys)]
	return fmt.Errorf("the restore has finished without the malformed Redis collections, which the cluster rejects: "+
		"%d in all, beginning with %q. To read them, restore the whole backup into a new cluster", len(m.keys), named)
}

// verifyPresent checks that each selected key exists, unless it may have expired since the restore began.
func (r *Restore) verifyPresent(ctx context.Context, p *passes, s selection, began time.Time) error {
	return p.run(ctx, stageVerification, 0 /* first */, func(ctx context.Context, b batcher, id partition.ID) error {
		_, err := r.compareKeys(ctx, b, id, s, func(got *client.Value, want capture.Value) error {
			if got != nil { // a client may have written any value
				return nil
			}
			return compareValue(nil, want, time.Since(began))
		})
		return err
	})
}

// explainPrefixError tells the operator how to continue after Prefix has failed midway.
func explainPrefixError(err error, existing Existing) error {
	if errors.Is(err, ErrDiffers) {
		err = fmt.Errorf("%w: the cluster has lost it, or a client has deleted it", err)
	}
	if existing == RejectExisting {
		return fmt.Errorf("%w. Some keys may be restored: retry the command with --missing", err)
	}
	return fmt.Errorf("%w. Some keys may be restored: retry the command", err)
}
