package backup

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// A change file is needed as long as an earlier base backup of its chain exists and is not archived. A deletion thus
// only ever shortens a chain at its beginning, and cannot break it.

// parallelDeletions is how many change files are deleted at a time.
const parallelDeletions = 8

// noteBase records that a backup stays.
func (s *sweep) noteBase(base Cursor) {
	if s.oldestBases == nil {
		s.oldestBases = map[string]Cursor{}
	}
	oldest, isKnown := s.oldestBases[base.Chain]
	if !isKnown || oldest.isAfter(base) {
		s.oldestBases[base.Chain] = base
	}
}

// trimChains removes the change files that no base backup needs, and returns their size. As with objects, the base may
// still be arriving from a copy. So the sweep touches only the chains of its own cluster, or those of its claims.
func (s *sweep) trimChains(ctx context.Context, storedBefore time.Time) (freed int64, _ error) {
	chains, err := s.Chains(ctx, s.clusterID)
	if err != nil {
		return 0, err
	}

	// The schedule's newest chain may still await its first base, and must not vanish while it is being written.
	if s.clusterID != "" && len(chains) > 0 {
		s.noteBase(Cursor{Chain: chains[len(chains)-1], Position: math.MaxUint64})
	}

	for _, chain := range chains {
		isClaimed := slices.ContainsFunc(s.claims, func(c *claim) bool { return c.Chain == chain })
		if isClaimed || s.clusterID != "" || s.removesOrphans {
			bytes, err := s.trimChain(ctx, chain, storedBefore)
			freed += bytes
			if err != nil {
				return freed, err
			}
		}
	}
	return freed, nil
}

func (s *sweep) trimChain(ctx context.Context, chain string, storedBefore time.Time) (int64, error) {
	var freed atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelDeletions)

	errList := s.visitUnneeded(ctx, chain, storedBefore, func(file NamedFile) {
		group.Go(func() error {
			err := s.Bucket.Delete(ctx, file.Name)
			if err == nil {
				freed.Add(file.Size)
			}
			return err
		})
	})
	err := cmp.Or(group.Wait(), errList)
	return freed.Load(), err
}

// visitUnneeded passes the files before a chain's oldest base backup to remove. It spares the last of them, from which
// a recorder or a standby may have to resume.
func (s *sweep) visitUnneeded(ctx context.Context, chain string, storedBefore time.Time, remove func(NamedFile)) error {
	base, hasBase := s.oldestBases[chain]
	var previous *NamedFile
	for file, err := range s.walk(ctx, chainDir(chain), "" /* after */) {
		if err != nil {
			return err
		}

		f, isChangeFile := parseChangeFile(file)
		if !isChangeFile {
			isTemporary := strings.HasSuffix(file.Name, changeSuffix+PartialSuffix)
			if isTemporary && time.Since(file.Modified) >= pendingTimeout {
				remove(file)
			}
			continue
		}

		if (hasBase && f.isAfter(base)) || file.Modified.After(storedBefore) {
			return nil
		}
		if previous != nil {
			remove(*previous)
		}
		previous = &file
	}

	if previous != nil && !hasBase {
		remove(*previous)
	}
	return nil
}
