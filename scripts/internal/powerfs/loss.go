package powerfs

import (
	"cmp"
	"errors"
	"maps"
	"slices"
)

// Loss is the unsynced data that a process lost.
type Loss struct {
	Bytes int64 // number of bytes that were written or cut off
	Names int   // number of names that were created, renamed or removed
}

// Cut cuts the power. From then on no operation changes anything or returns, so no process
// can act on something that is lost. Kill all processes next, and then call Lose: a
// process that waits for an operation exits only when that returns.
func (f *FS) Cut() { f.gate.set(powerCut, nil) }

// Lose drops everything that was not synced when the power was cut. Operations fail with
// EIO until Restore is called. Lose calls survives, unless it is nil, for each unsynced sector,
// size and name. If survives returns true, the disk has stored the change anyway.
func (f *FS) Lose(survives func() bool) (losses map[string]Loss, err error) {
	if survives == nil {
		survives = func() bool { return false }
	}
	losses = map[string]Loss{}
	f.gate.set(powerOff, func() { err = f.lose(survives, losses) })
	return losses, err
}

// Restore restores the power. All processes from before must have exited.
func (f *FS) Restore() { f.gate.set(powerOn, nil) }

func (f *FS) lose(survives func() bool, losses map[string]Loss) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	var errs []error
	for _, i := range f.inodes() {
		loss := losses[i.process]
		loss.Names += i.loseEntries(survives)
		i.mu.Lock()
		if i.mu.content != nil {
			bytes, err := i.loseWrites(survives)
			errs = append(errs, err)
			loss.Bytes += bytes
		}
		i.mu.Unlock()
		losses[i.process] = loss
	}

	f.renumber()
	return errors.Join(errs...)
}

// inodes returns all inodes, ordered: with equal seeds the same parts survive. It must be
// called with FS.mu held.
func (f *FS) inodes() []*inode {
	return slices.SortedFunc(maps.Keys(f.mu.all), func(a, b *inode) int { return cmp.Compare(a.number, b.number) })
}

// renumber counts links again, gives each inode with a name a new number, and frees the
// others. It must be called with FS.mu held.
func (f *FS) renumber() {
	all := f.inodes()
	for _, i := range all {
		i.links = 0
		i.pinned = 0
	}

	// Walk the directories that survived, breadth first.
	f.mu.root.links = 1
	reached := map[*inode]bool{f.mu.root: true}
	for queue := []*inode{f.mu.root}; len(queue) > 0; queue = queue[1:] {
		dir := queue[0]
		for name, i := range dir.entries {
			i.links++
			i.parent = dir
			i.name = name
			if !reached[i] {
				reached[i] = true
				queue = append(queue, i)
			}
		}
	}

	for _, i := range all {
		switch {
		case !reached[i]:
			clear(i.entries)
			f.freeUnused(i)
		case i != f.mu.root:
			f.mu.lastNumber++
			i.number = f.mu.lastNumber
		}
	}
}
