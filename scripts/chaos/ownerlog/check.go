package ownerlog

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// Ownership is a recorded ownership. Its times are readings of the monotonic clock.
type Ownership struct {
	Partition partition.ID
	Token     uint64
	Began     time.Duration // the ownership was valid at this time or before
	Valid     time.Duration // the ownership was valid at this time or later; 0: only at Began or before
}

// Gap is the time between two owners of a partition.
type Gap struct {
	Partition partition.ID
	From, To  time.Duration
}

// Length returns how long the partition had no owner.
func (g *Gap) Length() time.Duration { return g.To - g.From }

// Read reads all records of a directory, sorted by partition and token.
func Read(dir string) ([]Ownership, error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var all []Ownership
	for _, f := range files {
		var o Ownership
		if _, err := fmt.Sscanf(f.Name(), "%d-%d", &o.Partition, &o.Token); err != nil {
			return nil, fmt.Errorf("%s: %w", f.Name(), err)
		}
		text, err := os.ReadFile(filepath.Join(dir, f.Name()))
		if err != nil {
			return nil, err
		}
		if len(text) == 0 {
			continue // the server was killed before it had written anything
		}
		if _, err := fmt.Sscan(string(text), &o.Began, &o.Valid); err != nil {
			return nil, fmt.Errorf("%s: %q: %w", f.Name(), text, err)
		}
		all = append(all, o)
	}
	slices.SortFunc(all, func(a, b Ownership) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Token, b.Token))
	})
	return all, nil
}

// Check returns the times between two owners of a partition, and an error for each owner that began before
// the end of one with a lower token. The ownerships are sorted as Read returns them.
func Check(all []Ownership) (gaps []Gap, overlaps []error) {
	var last Ownership // the partition's ownership that was valid longest
	for _, o := range all {
		if o.Partition != last.Partition {
			last = Ownership{}
		}
		switch {
		case last.Valid > o.Began:
			overlaps = append(overlaps, fmt.Errorf("%v: the owner with token %d began %v before the end of the one with token %d",
				o.Partition, o.Token, last.Valid-o.Began, last.Token))
		case last.Valid > 0 && o.Valid > 0:
			gaps = append(gaps, Gap{o.Partition, last.Valid, o.Began})
		}
		if o.Valid > last.Valid {
			last = o
		}
	}
	return gaps, overlaps
}
