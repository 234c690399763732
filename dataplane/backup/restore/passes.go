package restore

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// The stages of a restore, as Progress names them.
const (
	stageKeys         = "Writing keys"
	stageTTLs         = "Updating the TTLs of earlier keys"
	stageVerification = "Verifying keys"
	stageCount        = "Counting keys"
	stageResults      = "Writing results of Idempotency-Keys"
)

// Progress reports how far a stage of a restore has come.
type Progress struct {
	Stage      string
	Partitions int   // the stage has finished this many of the backup's partitions
	Items      int64 // the stage has handled this many keys or results
}

// CountsPartitions reports whether the stage works partition by partition, so that Partitions has a meaning.
func (p Progress) CountsPartitions() bool { return p.Stage != stageCount }

// passes goes through the partitions of a backup, once for each stage. It leaves out those that were damaged.
type passes struct {
	restore   *Restore
	batcher   batcher // each partition gets a copy
	isDamaged []bool
	damage    error // the damage that all passes have found
}

func newPasses(r *Restore, b batcher) *passes {
	return &passes{restore: r, batcher: b, isDamaged: make([]bool, len(r.Manifest.Partitions))}
}

// run calls do for the partitions from first on, and reports the progress. It adds damage to p.damage, and
// returns only other errors.
func (p *passes) run(
	ctx context.Context, stage string, first int, do func(context.Context, batcher, partition.ID) error,
) error {
	var finished atomic.Int64
	b := p.batcher
	b.added = new(atomic.Int64)

	running, stop := context.WithCancel(ctx)
	var reporting sync.WaitGroup
	defer reporting.Wait()
	defer stop() // this runs first, and ends the goroutine that Wait waits for
	reporting.Go(func() {
		for p.restore.Progress != nil && wait.Sleep(running, progressInterval) {
			p.restore.Progress(Progress{Stage: stage, Partitions: first + int(finished.Load()), Items: b.added.Load()})
		}
	})

	err := p.restore.Manifest.EachPartition(ctx, first, func(ctx context.Context, id partition.ID) error {
		defer finished.Add(1)
		if p.isDamaged[id] {
			return nil
		}
		return do(ctx, b, id)
	})

	damage, isDamage := errors.AsType[*backup.DamageError](err)
	if !isDamage {
		return err
	}
	for _, id := range damage.Partitions {
		p.isDamaged[id] = true
	}
	p.damage = errors.Join(p.damage, damage)
	return nil
}
