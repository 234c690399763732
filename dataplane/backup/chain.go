package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// A chain is a series of change files that covers a cluster's history without a gap. The name of each file contains
// the positions at which it begins and ends, so a listing alone shows which points can be restored.

const (
	changesDir       = "changes/"
	changeSuffix     = ".changes"
	changeTimeLayout = "2006-01-02T15/0405.000Z" // each hour has a directory, which keeps listings short

	// TimeLayout formats the time of a point for people, in a form that --at accepts.
	TimeLayout = "2006-01-02T15:04:05.000Z07:00"
	// listPageFiles is the most that S3 lists in one response.
	listPageFiles = 1000
)

var (
	chainPattern      = regexp.MustCompile(`^([A-Za-z0-9_-]+)-(\d{10})$`)
	changeFilePattern = regexp.MustCompile(`^changes/([^/]+)/(.+Z)-(\d+)-(\d+)\.changes$`)
)

// Cursor identifies a point of a chain.
type Cursor struct {
	Chain string
	Time  time.Time // in whole milliseconds
	// Position is the sum of the sequences of all partitions. Because each point is a moment of the whole cluster, the
	// sum orders the points of a chain without relying on a clock.
	Position uint64
}

// reportedPoint returns the newest point that the map knows, without its position. Its Chain is "" if there is none.
func reportedPoint(m *partition.Map) Cursor {
	if m == nil {
		return Cursor{}
	}
	return Cursor{Chain: m.Backups.Continuous.Chain, Time: time.UnixMilli(m.Backups.Continuous.Newest)}
}

func positionOf(points []capture.Point) (sum uint64) {
	for i := range points {
		sum += points[i].Position.Sequence
	}
	return sum
}

// isAfter orders two points of a chain. Those of an idle cluster differ only in their times.
func (c Cursor) isAfter(other Cursor) bool {
	return c.Position > other.Position || (c.Position == other.Position && c.Time.After(other.Time))
}

// IsBeyond reports whether a point of a cluster has entries that another one lacks.
func (c Cursor) IsBeyond(other Cursor) bool {
	return c.Chain > other.Chain || (c.Chain == other.Chain && c.Position > other.Position)
}

// pathPrefix sorts after the paths of all earlier files, and before those with the cursor's time.
func (c Cursor) pathPrefix() string {
	return chainDir(c.Chain) + c.Time.UTC().Format(changeTimeLayout)
}

// ChangeFile names a change file. The cursor is the point at which the file ends.
type ChangeFile struct {
	Cursor
	From uint64 // the position at which the file begins
	Size int64
}

// Path returns the file's name in its bucket.
func (f ChangeFile) Path() string {
	return fmt.Sprintf("%s-%d-%d%s", f.pathPrefix(), f.From, f.Position, changeSuffix)
}

// parseChangeFile is the inverse of Path. It returns false for temporary and foreign files.
func parseChangeFile(file NamedFile) (ChangeFile, bool) {
	match := changeFilePattern.FindStringSubmatch(file.Name)
	if match == nil {
		return ChangeFile{}, false
	}
	at, errTime := time.Parse(changeTimeLayout, match[2])
	from, errFrom := strconv.ParseUint(match[3], 10, 64)
	to, errTo := strconv.ParseUint(match[4], 10, 64)

	f := ChangeFile{Cursor: Cursor{Chain: match[1], Time: at, Position: to}, From: from, Size: file.Size}
	return f, errors.Join(errTime, errFrom, errTo) == nil && from <= to && f.Path() == file.Name
}

// continues reports whether the file leads from a point to a later one.
func (f ChangeFile) continues(c Cursor) bool { return f.From <= c.Position && f.isAfter(c) }

func chainDir(chain string) string { return changesDir + chain + "/" }

// ChainName returns the name of one of a cluster's chains. A later chain has a higher number.
func ChainName(clusterID string, number int) string {
	return fmt.Sprintf("%s-%010d", clusterID, number)
}

// ParseChain is the inverse of ChainName. It returns zero values for any other name.
func ParseChain(chain string) (clusterID string, number int) {
	match := chainPattern.FindStringSubmatch(chain)
	if match == nil {
		return "", 0
	}
	number, _ = strconv.Atoi(match[2]) // the pattern admits only digits
	return match[1], number
}

// subdirectories returns the sorted names in a directory that contains only directories.
func (r Repository) subdirectories(ctx context.Context, dir string) (names []string, _ error) {
	files, err := r.Bucket.List(ctx, dir)
	for file := range files {
		name, _, _ := strings.Cut(strings.TrimPrefix(file, dir), "/")
		names = append(names, name)
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

// Chains returns the chains of a cluster, the oldest first. The cluster ID "" selects all clusters.
func (r Repository) Chains(ctx context.Context, clusterID string) ([]string, error) {
	names, err := r.subdirectories(ctx, changesDir)
	return slices.DeleteFunc(names, func(name string) bool {
		owner, _ := ParseChain(name)
		return owner == "" || (clusterID != "" && owner != clusterID)
	}), err
}

// NewestChain returns the chain that a cluster has begun last, or "" if it has none.
func (r Repository) NewestChain(ctx context.Context, clusterID string) (string, error) {
	return r.newestChainAfter(ctx, clusterID, "" /* after */)
}

// NewestChainSince is like NewestChain, but begins its search at a recent point, if the repository has one. It thus
// avoids the pruned beginning of the chain, where a versioned bucket may take minutes to pass the delete markers.
func (r Repository) NewestChainSince(ctx context.Context, clusterID string, recent Cursor) (string, error) {
	if recent.Chain != "" {
		if chain, err := r.newestChainAfter(ctx, clusterID, recent.pathPrefix()); chain != "" || err != nil {
			return chain, err
		}
	}
	return r.NewestChain(ctx, clusterID)
}

// newestChainAfter returns the last chain of a cluster that has a file whose name sorts after a given one.
func (r Repository) newestChainAfter(ctx context.Context, clusterID, after string) (newest string, _ error) {
	const pageFiles = 100
	for {
		page, err := r.Bucket.ListAfter(ctx, changesDir+clusterID+"-", after, pageFiles)
		if err != nil {
			return "", err
		}

		var chain string
		for _, file := range page {
			chain, _, _ = strings.Cut(strings.TrimPrefix(file.Name, changesDir), "/")
			if owner, _ := ParseChain(chain); owner == clusterID {
				newest = chain
			}
		}
		if len(page) < pageFiles {
			return newest, nil
		}
		after = max(chainDir(chain)+"~", page[len(page)-1].Name) // this skips the rest of that chain
	}
}

// joinChain makes a backup a base of its cluster's newest chain, unless that chain begins after it.
func (r Repository) joinChain(ctx context.Context, m *Manifest, recent Cursor) error {
	chain, err := r.NewestChainSince(ctx, m.ClusterID, recent)
	if err != nil || chain == "" {
		return err
	}
	at := Cursor{Chain: chain, Time: m.Time, Position: positionOf(m.Points())}
	if err := r.CheckChainReaches(ctx, at); err != nil {
		return ignoreDamage(err)
	}

	// After a recovery that has lost data, a later chain may begin at a lower position.
	newest, err := r.newestChangeFileSince(ctx, chain, recent)
	if err != nil {
		return err
	}
	changes, err := r.OpenChanges(ctx, newest)
	if err != nil {
		return ignoreDamage(err)
	}

	if slices.EqualFunc(changes.Points, m.Points(), func(a, b capture.Point) bool { return a.Lineage == b.Lineage }) {
		m.Chain = chain
		m.Position = at.Position
		m.Time = m.Time.Add(time.Millisecond) // round up, as nextPointTime does
	}
	return nil
}

// ignoreDamage keeps an unusable chain from failing a backup, which is of use on its own.
func ignoreDamage(err error) error {
	if errors.Is(err, ErrCorrupt) || errors.Is(err, ErrKey) {
		return nil
	}
	return err
}

// CheckChainReaches returns a *BrokenChainError unless a chain reaches back to a base backup. No deletion removes the
// last file before a base, so this distinguishes a chain that was lost from one that ends with the base.
func (r Repository) CheckChainReaches(ctx context.Context, base Cursor) error {
	// The search begins near the base, for the same reason as in NewestChainSince.
	near := Cursor{Chain: base.Chain, Time: base.Time.Add(-time.Hour)}
	for _, after := range []string{near.pathPrefix(), ""} {
		for f, err := range r.changeFiles(ctx, chainDir(base.Chain), after) {
			if err != nil || f.From <= base.Position {
				return err
			}
		}
	}
	return BrokenAfter(base, fmt.Errorf("%w: change files are missing from %s", ErrCorrupt, chainDir(base.Chain)))
}

// walk returns all files below a directory whose names sort after a given one. It keeps one page in memory.
func (r Repository) walk(ctx context.Context, dir, after string) iter.Seq2[NamedFile, error] {
	return func(yield func(NamedFile, error) bool) {
		for last := after; ; {
			page, err := r.Bucket.ListAfter(ctx, dir, last, listPageFiles)
			if err != nil {
				yield(NamedFile{}, err)
				return
			}
			for _, file := range page {
				if !yield(file, nil) {
					return
				}
				last = file.Name
			}
			if len(page) < listPageFiles {
				return
			}
		}
	}
}

// changeFiles is like walk, but returns only change files.
func (r Repository) changeFiles(ctx context.Context, dir, after string) iter.Seq2[ChangeFile, error] {
	return func(yield func(ChangeFile, error) bool) {
		for file, err := range r.walk(ctx, dir, after) {
			f, isChangeFile := parseChangeFile(file)
			if (isChangeFile || err != nil) && !yield(f, err) {
				return
			}
		}
	}
}

// ChangesAfter returns the files that lead from a point to the newest one of its chain, in order. It ends with a
// *BrokenChainError if a file is missing. Unless there are a thousand new files, it costs one request.
func (r Repository) ChangesAfter(ctx context.Context, from Cursor) iter.Seq2[ChangeFile, error] {
	return func(yield func(ChangeFile, error) bool) {
		if from.Chain == "" {
			return
		}

		// If clocks differ or a writer was paused, the next file may have an earlier time than the cursor. The listing
		// of a directory may also miss a new file and yet include a newer one. So a file counts as missing only after a
		// further pass, which searches the whole chain and gets no further.
		at := from
		var stranded ChangeFile // the first file that begins after the cursor
		var highest uint64      // the highest position of such files
		for after := from.pathPrefix(); ; after = "" {
			began := at.Position
			stranded = ChangeFile{}
			for f, err := range r.changeFiles(ctx, chainDir(from.Chain), after) {
				switch {
				case err != nil:
					yield(f, err)
					return
				case f.continues(at):
					if !yield(f, nil) {
						return
					}
					at = f.Cursor
				case f.From > at.Position:
					highest = max(highest, f.Position)
					if stranded.Position <= at.Position {
						stranded = f
					}
				}
			}
			if highest <= at.Position {
				return
			}
			if after == "" && at.Position == began {
				break
			}
		}

		missing := fmt.Errorf("%w: the change file before %s is missing", ErrCorrupt, stranded.Path())
		yield(ChangeFile{}, BrokenAfter(at, missing))
	}
}

// ChangeFileAt returns the file that ends at a point, or ErrNotFound.
func (r Repository) ChangeFileAt(ctx context.Context, at Cursor) (ChangeFile, error) {
	for f, err := range r.changeFiles(ctx, chainDir(at.Chain), at.pathPrefix()) {
		if err != nil {
			return f, err
		}
		if !f.Time.Equal(at.Time) {
			break
		}
		if f.Position == at.Position {
			return f, nil
		}
	}
	return ChangeFile{}, fmt.Errorf("the change file of %s: %w", at.Time.UTC().Format(TimeLayout), ErrNotFound)
}

// NewestChangeFile returns the file with the highest position in a chain's last hour, or ErrNotFound.
func (r Repository) NewestChangeFile(ctx context.Context, chain string) (ChangeFile, error) {
	hours, err := r.subdirectories(ctx, chainDir(chain))
	if err != nil {
		return ChangeFile{}, err
	}

	for _, hour := range slices.Backward(hours) {
		if newest, err := r.highestFileAfter(ctx, chain, chainDir(chain)+hour); newest.Chain != "" || err != nil {
			return newest, err
		}
	}
	return ChangeFile{}, fmt.Errorf("chain %s: %w", chain, ErrNotFound)
}

// newestChangeFileSince is like NewestChangeFile, but begins its search as NewestChainSince does.
func (r Repository) newestChangeFileSince(ctx context.Context, chain string, recent Cursor) (ChangeFile, error) {
	if recent.Chain == chain {
		hour := path.Dir(recent.pathPrefix())
		if newest, err := r.highestFileAfter(ctx, chain, hour); newest.Chain != "" || err != nil {
			return newest, err
		}
	}
	return r.NewestChangeFile(ctx, chain)
}

// highestFileAfter returns the file with the highest position among those whose names sort after a given one, or the
// zero value if there is none.
func (r Repository) highestFileAfter(ctx context.Context, chain, after string) (highest ChangeFile, _ error) {
	for f, err := range r.changeFiles(ctx, chainDir(chain), after) {
		if err != nil {
			return ChangeFile{}, err
		}
		if f.Position >= highest.Position {
			highest = f
		}
	}
	return highest, nil
}

// NewestChanges opens the newest file of a cluster's newest chain, or returns ErrNotFound.
func (r Repository) NewestChanges(ctx context.Context, clusterID string) (*Changes, error) {
	chain, err := r.NewestChain(ctx, clusterID)
	if err != nil {
		return nil, err
	}
	if chain == "" {
		return nil, fmt.Errorf("the change files of cluster %s: %w", clusterID, ErrNotFound)
	}
	newest, err := r.NewestChangeFile(ctx, chain)
	if err != nil {
		return nil, err
	}
	return r.OpenChanges(ctx, newest)
}

// BrokenChainError means that a change file is missing or damaged. It wraps ErrCorrupt.
type BrokenChainError struct {
	LastGood Cursor // the last point before that file
	cause    error
}

// BrokenAfter adds the last good point to an error about damage. It returns any other error unchanged.
func BrokenAfter(lastGood Cursor, err error) error {
	if !errors.Is(err, ErrCorrupt) || errors.As(err, new(*BrokenChainError)) {
		return err
	}
	return &BrokenChainError{LastGood: lastGood, cause: err}
}

// Error implements error.
func (e *BrokenChainError) Error() string {
	return fmt.Sprintf("%v; the last good recovery point is %s",
		e.cause, e.LastGood.Time.UTC().Format(TimeLayout))
}

// Unwrap returns the damage.
func (e *BrokenChainError) Unwrap() error { return e.cause }
