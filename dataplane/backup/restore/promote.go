package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// ErrNotPromotable means that the state of a cluster does not allow a promotion or its cancellation.
var ErrNotPromotable = errors.New("nothing was changed")

// errSourceUnreachable means that the state of the old cluster could not be read, which precedes every step.
var errSourceUnreachable = errors.New("nothing was changed, because the old cluster could not be reached")

// Cluster is a standby or its source. An *admin.Client implements it.
type Cluster interface {
	// Cluster may return an outdated state, so the coordinators check each step that is based on it.
	Cluster(ctx context.Context) (*mapjson.Cluster, error)
	ChangeStandby(ctx context.Context, step partition.StandbyStep) error
}

// Promotion opens a standby to clients. Its methods may be interrupted, repeated, and run at the same time.
type Promotion struct {
	Standby Cluster
	// Source, if set, is closed first, so that no write is lost. Such a promotion is a switch.
	Source Cluster
	// AllowsDataLoss opens the standby at its current point, without waiting for later ones. A switch ignores it.
	AllowsDataLoss bool
	// IsSourceLost skips the search for signs that the old cluster, or one that has replaced it, still serves clients.
	// Only a promotion without Source makes that search, and AllowsDataLoss skips it too.
	IsSourceLost bool
	// Wait limits the time in which the standby may make no progress towards the last point.
	Wait time.Duration
	// CheckSource, if set, returns an error if the open Source could not store its last point soon.
	CheckSource func(context.Context) error
	// BeforeEnd, if set, is called when the standby has all keys but does not serve clients yet.
	BeforeEnd func(context.Context, *mapjson.Cluster) error
	// Progress, if set, is called periodically while the standby catches up.
	Progress func(*partition.Standby)
	// Watching, if set, is called before the promotion waits to see whether the old cluster stores another point.
	Watching func(time.Duration)
}

// Run promotes the standby, and returns the point in time of its keys. The error is ErrComplete if the standby was
// promoted before.
func (p *Promotion) Run(ctx context.Context) (time.Time, error) {
	standby, source, err := p.describe(ctx)
	if errors.Is(err, errSourceUnreachable) && errors.Is(err, admin.ErrUnavailable) {
		return time.Time{}, fmt.Errorf("%w. Check --from and retry. If the old cluster is lost, make sure that it "+
			"stays stopped, and promote without --from, which loses the writes after its last change file. "+
			"If an earlier command began a switch, first run holdfast backup promote --cancel", err)
	}
	if err != nil {
		return time.Time{}, err
	}
	state := &standby.Standby
	if state.IsPromoted(standby.Restore) {
		return state.Progress.Point.UTC(), checkPromoted(standby, source)
	}

	// A switch that was interrupted continues. Any other promotion gets a new number, so that the nodes look for new
	// points once more.
	step := partition.StandbyStep{Action: partition.StandbyPromote, ClusterID: standby.ID, Switch: switchOf(standby)}
	isResumed := source != nil && state.Promotion.IsRunning && state.Promotion.IsSwitch
	if !isResumed {
		step.Switch.Promotion++
	}
	if source != nil {
		step.Action = partition.StandbySwitch
		if err := p.checkSwitch(ctx, standby, source); err != nil {
			return time.Time{}, fmt.Errorf("%w: %w", ErrNotPromotable, err)
		}
	}
	if err := p.Standby.ChangeStandby(ctx, step); err != nil {
		return time.Time{}, err
	}

	at, err := p.complete(ctx, step.Switch, state.Source.ClusterID)
	switch {
	case err == nil:
		return at, nil
	case errors.Is(err, ErrNotPromotable):
		return at, err
	case source != nil:
		return at, fmt.Errorf("%w. The old cluster may be closed: "+
			"retry the command to finish the switch, or add --cancel to reopen the old cluster", err)
	case p.AllowsDataLoss:
		return at, fmt.Errorf("%w. The standby can open only while its keys are those of one recovery point. "+
			"The nodes keep working, so you can retry. Or replace --allow-data-loss by --cancel to keep following", err)
	default:
		return at, fmt.Errorf("%w. The nodes keep working, for example on a newer base backup, so you can retry. "+
			"Or add --allow-data-loss to give up all later recovery points, or --cancel to keep following", err)
	}
}

func switchOf(standby *mapjson.Cluster) partition.Switch {
	return partition.Switch{Standby: standby.ID, Promotion: standby.Standby.Promotion.Number}
}

// timeOf returns the time of a cluster's state. The clock of the command's machine is only the second choice.
func timeOf(c *mapjson.Cluster) time.Time { return cmp.Or(c.Time, time.Now()) }

// describe returns the states of both clusters, and checks that they belong together. source is nil without p.Source.
func (p *Promotion) describe(ctx context.Context) (standby, source *mapjson.Cluster, err error) {
	if standby, err = p.Standby.Cluster(ctx); err != nil {
		return nil, nil, err
	}
	if standby.Restore.Phase != partition.RestoreFollowing && !standby.Standby.IsPromoted(standby.Restore) {
		return nil, nil, fmt.Errorf("%w: cluster %s is not a standby; --server must name the cluster "+
			"in which you ran holdfast backup restore --follow", ErrNotPromotable, standby.ID)
	}
	if p.Source == nil {
		return standby, nil, nil
	}

	if source, err = p.Source.Cluster(ctx); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", errSourceUnreachable, err)
	}
	if want := standby.Standby.Source.ClusterID; source.ID != want {
		return nil, nil, fmt.Errorf("%w: --from names cluster %s, but the standby follows cluster %s",
			ErrNotPromotable, source.ID, want)
	}
	return standby, source, nil
}

// checkPromoted returns ErrComplete, unless a switch was asked for and the source may still serve.
func checkPromoted(standby, source *mapjson.Cluster) error {
	if source != nil && !standby.Standby.Promotion.IsSwitch {
		return fmt.Errorf("%w: the standby was promoted without --from, so the old cluster may still serve, "+
			"and may have writes that the standby lacks; stop it", ErrNotPromotable)
	}
	if source != nil && !source.Settings.IsPassive {
		return fmt.Errorf("%w: the standby was promoted, but the old cluster does not report itself closed; stop it",
			ErrNotPromotable)
	}
	return ErrComplete
}

// checkSwitch keeps a serving cluster from being closed for a switch that would not end soon.
func (p *Promotion) checkSwitch(ctx context.Context, standby, source *mapjson.Cluster) error {
	state := &standby.Standby
	switch {
	case source.Closure.IsClosed && source.Closure.Switch.Standby != standby.ID:
		return fmt.Errorf("the old cluster was closed for another standby, %s", source.Closure.Switch.Standby)
	case source.Closure.IsClosed:
		return nil
	case state.Promotion.IsRunning && state.Progress.Fence == switchOf(standby).String():
		return errors.New("the old cluster may have been reopened since the standby received its last recovery point; " +
			"add --cancel, and then begin the switch again")
	case !source.Settings.Backup.IsContinuous():
		return errors.New("the old cluster has no continuous backup; see holdfast backup schedule")
	case state.Failure != "":
		return fmt.Errorf("the standby cannot follow: %s", state.Failure)
	case !state.Progress.Point.IsSet():
		return errors.New("the standby is still loading a base backup; wait until holdfast status shows its lag")
	case state.IsBehind(timeOf(standby)):
		return fmt.Errorf("the standby is %v behind; wait until it has caught up, and see holdfast status",
			state.Lag(timeOf(standby)).Round(time.Second))
	case p.CheckSource != nil:
		return p.CheckSource(ctx)
	}
	return nil
}

// complete takes the steps of a promotion that has begun.
func (p *Promotion) complete(ctx context.Context, s partition.Switch, sourceID string) (time.Time, error) {
	finish := partition.StandbyStep{Action: partition.StandbyFinish, ClusterID: s.Standby, Switch: s}
	if p.Source != nil {
		step := partition.StandbyStep{Action: partition.StandbyClose, ClusterID: sourceID, Switch: s}
		if err := p.Source.ChangeStandby(ctx, step); err != nil {
			return time.Time{}, fmt.Errorf("close the old cluster: %w", err)
		}
	} else if p.AllowsDataLoss {
		finish.Action = partition.StandbyForce
	}

	standby, err := p.await(ctx, s.Promotion, func(state *partition.Standby) bool {
		return state.IsReady() || (finish.Action == partition.StandbyForce && state.Progress.IsConsistent())
	})
	if err != nil {
		return time.Time{}, err
	}
	isVouchedFor := p.Source != nil || p.IsSourceLost || p.AllowsDataLoss
	if !isVouchedFor && standby.Restore.IsRunning() {
		if standby, err = p.checkSourceStopped(ctx, standby); err != nil {
			return time.Time{}, err
		}
		s = switchOf(standby)
		finish.Switch = s
	}
	if p.BeforeEnd != nil && standby.Restore.IsRunning() {
		if err := p.BeforeEnd(ctx, standby); err != nil {
			return time.Time{}, err
		}
	}
	if err := p.Standby.ChangeStandby(ctx, finish); err != nil {
		return time.Time{}, err
	}

	// Wait until the server admits clients. A forced standby may also have reached a later point meanwhile.
	if opened, err := p.await(ctx, s.Promotion, func(*partition.Standby) bool { return false }); err == nil {
		standby = opened
	}
	return standby.Standby.Progress.Point.UTC(), nil
}

// checkSourceStopped cancels the promotion and returns ErrNotPromotable if another cluster evidently serves the clients.
// Otherwise it returns a state in which the standby is ready, possibly for a later promotion than the given one.
//
// A running source stores a point within partition.LongestSilence. If its last one is more recent, the standby follows
// for the rest of that time, and a second promotion then proves that it has found nothing new.
func (p *Promotion) checkSourceStopped(ctx context.Context, ready *mapjson.Cluster) (*mapjson.Cluster, error) {
	seen := ready.Standby.Progress
	step := partition.StandbyStep{Action: partition.StandbyCancel, ClusterID: ready.ID, Switch: switchOf(ready)}
	refuse := func(format string, args ...any) error {
		reason := fmt.Errorf("%w: %s", ErrNotPromotable, fmt.Sprintf(format, args...))
		return errors.Join(reason, p.undo(ctx, step.Switch, nil /* source */))
	}
	if other := partition.StandbyOfFence(seen.Fence); other != "" && other != ready.ID {
		return nil, refuse("the old cluster was closed for a switch to cluster %s, which may be serving, and has the "+
			"writes after %s. If that cluster is lost too, restore its backup, or add --source-lost to serve the "+
			"earlier recovery point", other, seen.Point.UTC().Format(backup.TimeLayout))
	}

	left := silenceLeft(ready)
	if left <= 0 {
		return ready, nil
	}
	if err := p.Standby.ChangeStandby(ctx, step); err != nil {
		return nil, err
	}
	if p.Watching != nil {
		p.Watching(left)
	}

	const isRunning = "the old cluster is running, because it has just stored another recovery point, " +
		"and both clusters would accept writes. Add --from to close it first, or stop it and retry"
	hasNewPoint := func(c *mapjson.Cluster) bool {
		now := &c.Standby.Progress
		return c.Standby.Revision > ready.Standby.Revision && (now.Point != seen.Point || now.Newest != seen.Newest)
	}
	for deadline := time.Now().Add(left); time.Now().Before(deadline) && wait.Sleep(ctx, minPollInterval); {
		if c, err := p.Standby.Cluster(ctx); err == nil && hasNewPoint(c) {
			return nil, refuse(isRunning)
		}
	}

	step.Action = partition.StandbyPromote
	step.Switch.Promotion++
	if err := p.Standby.ChangeStandby(ctx, step); err != nil {
		return nil, err
	}
	again, err := p.await(ctx, step.Switch.Promotion, (*partition.Standby).IsReady)
	if err == nil && hasNewPoint(again) {
		return nil, refuse(isRunning)
	}
	return again, err
}

// silenceLeft returns how much longer the source of a ready standby must store no point in order to count as stopped.
func silenceLeft(ready *mapjson.Cluster) time.Duration {
	p := &ready.Standby.Progress
	silence := partition.LongestSilence(time.Duration(p.Interval) * time.Second)
	if isBeyondGap := p.Newest != 0 && p.Newest != p.Point.Time; isBeyondGap {
		return silence // only the source's clock has dated that point
	}

	// The clocks of either cluster may be wrong. So the later of their times counts, but neither prolongs the wait.
	lastSeen := time.UnixMilli(max(ready.Standby.ReachedAt, p.Point.Time))
	return silence - max(0, timeOf(ready).Sub(lastSeen))
}

// await polls the standby until a running promotion has reached a state, or until it has opened the standby.
func (p *Promotion) await(
	ctx context.Context, number uint64, isReached func(*partition.Standby) bool,
) (*mapjson.Cluster, error) {
	var last partition.Standby
	advancedAt := time.Now()
	reportedAt := advancedAt
	for {
		c, err := p.Standby.Cluster(ctx)
		if err == nil && c.Standby.Promotion.Number >= number {
			switch promotion := c.Standby.Promotion; {
			case promotion.Number == number && c.Standby.IsPromoted(c.Restore):
				return c, nil
			case promotion.Number > number || !promotion.IsRunning:
				return nil, errors.New("another command has cancelled or replaced the promotion")
			case isReached(&c.Standby):
				return c, nil
			case hasAdvanced(&last.Progress, &c.Standby.Progress):
				advancedAt = time.Now()
			}
			last = c.Standby
		}

		if time.Since(advancedAt) > p.Wait {
			return nil, errors.Join(err, stalledError(&last, p.Wait))
		}
		if p.Progress != nil && time.Since(reportedAt) >= progressInterval {
			reportedAt = time.Now()
			p.Progress(&last)
		}
		if !wait.Sleep(ctx, minPollInterval) {
			return nil, ctx.Err()
		}
	}
}

func hasAdvanced(old, next *partition.StandbyProgress) bool {
	return next.Point.Position != old.Point.Position || next.Partitions != old.Partitions
}

func stalledError(s *partition.Standby, waited time.Duration) error {
	if s.Failure != "" {
		return fmt.Errorf("the standby cannot apply the last recovery point, as node %s reports: %s",
			s.FailedNode, s.Failure)
	}
	return fmt.Errorf("the standby has not received the last recovery point for %v; "+
		"see holdfast status in both clusters", waited)
}

// Cancel ends the promotion, so that the standby keeps following. With a Source, it then reopens that cluster, and
// fails if the Source stays closed for another reason.
func (p *Promotion) Cancel(ctx context.Context) error {
	standby, source, err := p.describe(ctx)
	if err != nil {
		return err
	}
	s := switchOf(standby)
	if source != nil && source.Closure.Switch.Standby == standby.ID { // either state may be outdated
		s.Promotion = max(s.Promotion, source.Closure.Switch.Promotion)
	}

	if hasBegun := s.Promotion > 0; hasBegun {
		if err := p.undo(ctx, s, source); err != nil {
			return err
		}
	}
	if source == nil {
		return nil
	}

	if err := checkReopened(source, standby.ID); err != nil {
		return fmt.Errorf("no promotion of this standby is under way, but %w", err)
	}
	return nil
}

// undo cancels a promotion in the standby, and then reopens the source, if there is one.
func (p *Promotion) undo(ctx context.Context, s partition.Switch, source *mapjson.Cluster) error {
	// The order matters. Only the standby's confirmation proves that no other command can finish the switch.
	step := partition.StandbyStep{Action: partition.StandbyCancel, ClusterID: s.Standby, Switch: s}
	if err := p.Standby.ChangeStandby(ctx, step); err != nil || source == nil {
		return err
	}

	step = partition.StandbyStep{Action: partition.StandbyReopen, ClusterID: source.ID, Switch: s}
	if err := p.Source.ChangeStandby(ctx, step); err != nil {
		return fmt.Errorf("the promotion is cancelled, but the old cluster may still be closed: %w", err)
	}
	return nil
}

// ReopenSource reopens a closed cluster without asking its standby, for which the operator vouches that it is gone.
// Like Cancel, it fails if the Source stays closed for another reason.
func (p *Promotion) ReopenSource(ctx context.Context) error {
	source, err := p.Source.Cluster(ctx)
	if err != nil {
		return err
	}

	s := source.Closure.Switch
	if source.Closure.IsClosed {
		standby, err := p.Standby.Cluster(ctx)
		if errors.Is(err, admin.ErrPermissionDenied) || (err == nil && standby.ID == s.Standby) {
			return fmt.Errorf("%w: the standby responds; cancel without --standby-lost, or stop it first",
				ErrNotPromotable)
		}
		step := partition.StandbyStep{Action: partition.StandbyReopen, ClusterID: source.ID, Switch: s}
		if err := p.Source.ChangeStandby(ctx, step); err != nil {
			return err
		}
	}
	return checkReopened(source, s.Standby)
}

// checkReopened returns an error if the source rejects its clients for any reason other than a switch to this standby.
func checkReopened(source *mapjson.Cluster, standbyID string) error {
	switch closure := source.Closure; {
	case closure.IsClosed && closure.Switch.Standby != standbyID:
		return fmt.Errorf("the old cluster stays closed for a switch to another standby, %s; name that one in --server",
			closure.Switch.Standby)
	case source.Restore.Phase == partition.RestoreUnknown:
		return errors.New("the old cluster stays closed, because its map was recovered. If no standby was promoted, " +
			"open it with holdfast backup restore URL --abort --server OLD")
	case source.Restore.IsRunning():
		return errors.New("the old cluster stays closed, because it is being restored; see holdfast status there")
	}
	return nil
}

// SourcePolicy returns the newest RBAC policy of a standby's source, from a base backup or an applied change file.
func SourcePolicy(ctx context.Context, r backup.Repository, s *partition.Standby) (*access.Policy, error) {
	newest, err := r.NewestBase(ctx, s.Source.ClusterID)
	if err != nil {
		return nil, err
	}
	base, err := r.Open(ctx, newest.Name)
	if err != nil {
		return nil, err
	}
	if !s.Progress.Policy.IsSet() {
		return &base.RBACPolicy, nil
	}

	changes, err := openPoint(ctx, r, s.Progress.Policy)
	switch {
	case errors.Is(err, backup.ErrNotFound) && base.Time.After(s.Progress.Policy.UTC()): // the file was pruned
		return &base.RBACPolicy, nil
	case err != nil:
		return nil, err
	case changes.RBACPolicy == nil || changes.RBACPolicy.Version < base.RBACPolicy.Version:
		return &base.RBACPolicy, nil
	}
	return changes.RBACPolicy, nil
}
