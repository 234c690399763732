package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// ErrOutsideWindow means that no window contains the time of a point-in-time restore.
var ErrOutsideWindow = errors.New("the time is outside the window of the continuous backup")

// Window is a period to which a cluster can be restored. It begins with a base backup, and ends where the change
// files end. It may contain later base backups.
type Window struct {
	ClusterID string    `json:"cluster_id"`
	Chain     string    `json:"chain"`
	From      time.Time `json:"from"`
	To        time.Time `json:"to"`
	Files     int       `json:"files"`
	Bytes     int64     `json:"bytes"`
	Damage    string    `json:"damage,omitempty"` // set if the window ends because a file is missing or damaged

	end Cursor
}

// String returns the bounds of the window.
func (w Window) String() string {
	return w.From.UTC().Format(TimeLayout) + " to " + w.To.UTC().Format(TimeLayout)
}

// Windows returns the windows of some backups. Both lists are sorted oldest first. It reads only the names of files.
func (r Repository) Windows(ctx context.Context, backups []Summary) (windows []Window, _ error) {
	for _, base := range backups {
		// Within a chain, a new window begins only after a missing file.
		containsBase := func(w Window) bool {
			return w.Chain == base.Chain && (w.Damage == "" || base.Position <= w.end.Position)
		}
		if base.Chain == "" || slices.ContainsFunc(windows, containsBase) {
			continue
		}

		w := windowAt(base)
		err := r.CheckChainReaches(ctx, base.Cursor())
		if err == nil {
			err = r.extend(ctx, &w)
		}
		if errors.Is(err, ErrCorrupt) {
			w.Damage = err.Error()
		} else if err != nil {
			return nil, err
		}
		if w.Damage != "" && errors.Is(r.checkExists(ctx, base.Name), ErrNotFound) {
			continue // the base and its files were pruned after the caller listed it
		}
		windows = append(windows, w)
	}
	return windows, nil
}

// windowAt returns the window that consists only of a base backup.
func windowAt(base Summary) Window {
	return Window{ClusterID: base.ClusterID, Chain: base.Chain, From: base.Time, To: base.Time, end: base.Cursor()}
}

func (w *Window) add(f ChangeFile) {
	w.end = f.Cursor
	w.To = f.Time
	w.Files++
	w.Bytes += f.Size
}

// extend adds the files that follow a window.
func (r Repository) extend(ctx context.Context, w *Window) error {
	w.Damage = ""
	for f, err := range r.ChangesAfter(ctx, w.end) {
		if errors.Is(err, ErrCorrupt) {
			w.Damage = err.Error()
			return nil
		}
		if err != nil {
			return err
		}
		w.add(f)
	}
	return nil
}

// listBases returns the base backups of a cluster's chains, the oldest first. The cluster ID "" selects all clusters.
// Like List, it may return both backups and an error. It never returns neither.
func (r Repository) listBases(ctx context.Context, clusterID string) ([]Summary, error) {
	all, err := r.List(ctx)
	bases := slices.DeleteFunc(all, func(b Summary) bool {
		return b.Chain == "" || (clusterID != "" && b.ClusterID != clusterID)
	})
	if len(bases) > 0 {
		return bases, err
	}
	return nil, cmp.Or(err, fmt.Errorf("%w: the URL has no base backup of a continuous backup; "+
		"holdfast backup schedule set URL --changes-every 10s starts one", ErrNotFound))
}

// NewestBase returns the newest base backup of a cluster's chains. The cluster ID "" selects all clusters.
func (r Repository) NewestBase(ctx context.Context, clusterID string) (Summary, error) {
	bases, errList := r.listBases(ctx, clusterID)
	if len(bases) == 0 {
		return Summary{}, errList
	}

	// Within a cluster, the order does not depend on times, which a wrong clock may have put in the future.
	newest := bases[len(bases)-1]
	for _, b := range bases {
		if b.ClusterID == newest.ClusterID && b.Cursor().IsBeyond(newest.Cursor()) {
			newest = b
		}
	}

	// An earlier base leads to the same points as an unreadable one only if there is no later chain.
	if errList != nil {
		if chain, err := r.NewestChain(ctx, newest.ClusterID); err != nil || chain != newest.Chain {
			return Summary{}, errors.Join(errList, err)
		}
	}
	return newest, nil
}

// OpenBase is like Open, but returns ErrNotFound unless change files continue the backup.
func (r Repository) OpenBase(ctx context.Context, name string) (*Manifest, error) {
	m, err := r.Open(ctx, name)
	if err == nil && m.Chain == "" {
		return nil, fmt.Errorf("%q: %w with change files", name, ErrNotFound)
	}
	return m, err
}

// PlanRestore returns a base backup, and the files that lead from it to the last point at or before a time. Unless
// name selects the base, it is the newest one that is early enough.
func (r Repository) PlanRestore(ctx context.Context, at time.Time, name string) (*Manifest, []ChangeFile, error) {
	bases, errList := r.listBases(ctx, "" /* clusterID */)
	if len(bases) == 0 {
		return nil, nil, errList
	}
	if name != "" {
		if bases = slices.DeleteFunc(bases, func(b Summary) bool { return b.Name != name }); len(bases) == 0 {
			return nil, nil, fmt.Errorf("%q: %w with change files; omit the name", name, ErrNotFound)
		}
	}

	// Clusters that have shared the URL may all have a base that is early enough.
	candidates := map[string]Summary{}
	for _, b := range bases {
		if !b.Time.After(at) {
			candidates[b.ClusterID] = b
		}
	}

	var chosen string
	var files []ChangeFile
	var errBroken error
	for _, base := range candidates {
		switch found, err := r.changesUpTo(ctx, base.Cursor(), at); {
		case errors.Is(err, ErrOutsideWindow):
		case errors.Is(err, ErrCorrupt):
			errBroken = err
		case err != nil:
			return nil, nil, err
		case chosen != "":
			return nil, nil, fmt.Errorf("the windows of two clusters contain that time; name the base backup, %s or %s",
				chosen, base.Name)
		default:
			chosen = base.Name
			files = found
		}
	}

	if chosen == "" {
		return nil, nil, errors.Join(r.withWindows(ctx, bases, at, cmp.Or(errBroken, ErrOutsideWindow)), errList)
	}
	m, err := r.Open(ctx, chosen)
	return m, files, err
}

// changesUpTo returns the files from a point up to a time. It returns ErrOutsideWindow if the chain ends earlier.
func (r Repository) changesUpTo(ctx context.Context, from Cursor, at time.Time) (files []ChangeFile, _ error) {
	if from.Time.Equal(at) {
		return nil, nil
	}
	for f, err := range r.ChangesAfter(ctx, from) {
		switch {
		case err != nil:
			return nil, err
		case f.Time.After(at):
			return files, nil
		case f.Time.Equal(at): // the next file may be missing, since this is how one restores the last good point
			return append(files, f), nil
		}
		files = append(files, f)
	}
	return nil, ErrOutsideWindow
}

// withWindows adds the times that can be restored to an error about the time at. If that time is only too recent, as
// it often is just after a mistake, the error also says when to retry.
func (r Repository) withWindows(ctx context.Context, bases []Summary, at time.Time, cause error) error {
	windows, err := r.Windows(ctx, bases)
	if err != nil || len(windows) == 0 {
		return errors.Join(cause, err)
	}
	var bounds []string
	for _, w := range windows {
		bounds = append(bounds, w.String())
	}
	cause = fmt.Errorf("%w; choose a time from %s", cause, strings.Join(bounds, ", or from "))

	last := windows[len(windows)-1]
	if !errors.Is(cause, ErrOutsideWindow) || !at.After(last.To) {
		return cause
	}
	newest, err := r.NewestChanges(ctx, last.ClusterID)
	switch {
	case err != nil || newest.Chain != last.Chain:
		return cause
	case newest.Fence != "":
		return fmt.Errorf("%w. The cluster was then closed for a switch to cluster %s, which has the later writes",
			cause, partition.StandbyOfFence(newest.Fence))
	}
	return fmt.Errorf("%w. While the cluster runs, it stores a recovery point at least every %v, so retry after %s",
		cause, partition.LongestPointInterval(newest.Interval),
		at.Add(partition.LongestSilence(newest.Interval)).UTC().Format(time.RFC3339))
}

// VerifyChanges reads all change files that follow a base backup, and proves that they continue it. It returns the
// window that it has verified, even with an error.
func (r Repository) VerifyChanges(ctx context.Context, base *Manifest) (Window, error) {
	w := windowAt(base.Summary)
	if err := r.CheckChainReaches(ctx, base.Cursor()); err != nil {
		return w, err
	}

	points := base.Points()
	for f, err := range r.ChangesAfter(ctx, base.Cursor()) {
		if err != nil {
			return w, err
		}
		c, err := r.OpenChanges(ctx, f)
		if err == nil {
			err = c.Verify(ctx, points)
		}
		if err != nil {
			return w, BrokenAfter(w.end, err)
		}
		points = c.Points
		w.add(f)
	}
	return w, nil
}
