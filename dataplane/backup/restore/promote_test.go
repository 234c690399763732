package restore

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// fixedCluster accepts every step and keeps its state. Without a state, it is unreachable.
type fixedCluster struct{ state *mapjson.Cluster }

func (fixedCluster) ChangeStandby(context.Context, partition.StandbyStep) error { return nil }

func (c fixedCluster) Cluster(context.Context) (*mapjson.Cluster, error) {
	if c.state == nil {
		return nil, admin.ErrUnavailable
	}
	return c.state, nil
}

// The command prints that the old cluster serves clients, unless it gets an error.
func TestCancellationFailsIfSourceStaysClosed(t *testing.T) {
	t.Parallel()
	closedFor := func(standby string) partition.Closure {
		return partition.Closure{IsClosed: true, Switch: partition.Switch{Standby: standby, Promotion: 1}}
	}
	const success = "<nil>"

	for _, test := range []struct {
		name                 string
		closure              partition.Closure
		phase                partition.RestorePhase
		wantCancel, wantLost string
	}{
		{"open", partition.Closure{}, "", success, success},
		{"closed for this standby", closedFor("new"), "", success, success},
		{"closed for another standby", closedFor("other"), "", "another standby, other", success},
		{"recovered", partition.Closure{}, partition.RestoreUnknown, "--abort", "--abort"},
		{"being restored", partition.Closure{}, partition.RestoreWriting, "being restored", "being restored"},
	} {
		source := fixedCluster{&mapjson.Cluster{ID: "old", Closure: test.closure}}
		source.state.Restore.Phase = test.phase
		standby := fixedCluster{&mapjson.Cluster{ID: "new"}}
		standby.state.Restore.Phase = partition.RestoreFollowing
		standby.state.Standby.Source.ClusterID = "old"

		promotion := Promotion{Standby: standby, Source: source}
		if got := fmt.Sprint(promotion.Cancel(t.Context())); !strings.Contains(got, test.wantCancel) {
			t.Errorf("%s: got %q, want %q", test.name, got, test.wantCancel)
		}

		promotion.Standby = fixedCluster{}
		if got := fmt.Sprint(promotion.ReopenSource(t.Context())); !strings.Contains(got, test.wantLost) {
			t.Errorf("%s, standby lost: got %q, want %q", test.name, got, test.wantLost)
		}
	}
}

// followingCluster is a standby that is ready as soon as a promotion begins. Its source stores a point at each of some
// times, counted from the start of the test.
type followingCluster struct {
	state  mapjson.Cluster
	began  time.Time
	points []time.Duration
	skew   time.Duration // how far the source's clock is ahead
	hasGap bool          // the standby finds the later points only during a promotion, and cannot apply them
}

func (c *followingCluster) ChangeStandby(_ context.Context, step partition.StandbyStep) error {
	s := &c.state.Standby
	s.Promotion = partition.Promotion{Number: step.Switch.Promotion, IsRunning: step.Action == partition.StandbyPromote}
	s.Progress.ReadyFor = step.Switch.Promotion
	if step.Action == partition.StandbyFinish || step.Action == partition.StandbyForce {
		c.state.Restore.Phase = partition.RestoreComplete
	}
	return nil
}

func (c *followingCluster) Cluster(context.Context) (*mapjson.Cluster, error) {
	state := c.state
	state.Standby.ReachedAt = c.began.Add(c.points[0]).UnixMilli()
	state.Standby.Progress.Point = partition.BackupPoint{Chain: "c", Time: c.began.Add(c.points[0] + c.skew).UnixMilli()}
	for _, at := range c.points {
		if at <= time.Since(c.began) && (!c.hasGap || state.Standby.Promotion.IsRunning) {
			state.Standby.Revision++
			state.Standby.Progress.Newest = c.began.Add(at + c.skew).UnixMilli()
		}
	}
	return &state, nil
}

func TestPromotionIsRefusedBesideRunningSource(t *testing.T) {
	t.Parallel()
	const s = time.Second
	for name, test := range map[string]struct {
		source    followingCluster
		fence     string
		promotion Promotion
		refusal   string
		longest   time.Duration
	}{
		"busy":               {source: followingCluster{points: []time.Duration{-s, s}}, refusal: "--from", longest: 2 * s},
		"idle":               {source: followingCluster{points: []time.Duration{0, 35 * s}}, refusal: "--from", longest: 36 * s},
		"busy, clock behind": {source: followingCluster{points: []time.Duration{-s, s}, skew: -time.Hour}, refusal: "--from", longest: 2 * s},
		"beyond a gap, clock behind": {
			source:  followingCluster{points: []time.Duration{-time.Hour, -s, s}, skew: -time.Hour, hasGap: true},
			refusal: "--from", longest: 39 * s,
		},
		"just lost":            {source: followingCluster{points: []time.Duration{0}}, longest: 39 * s},
		"lost, clock ahead":    {source: followingCluster{points: []time.Duration{0}, skew: time.Hour}, longest: 39 * s},
		"lost a minute ago":    {source: followingCluster{points: []time.Duration{-60 * s}}},
		"vouched for":          {source: followingCluster{points: []time.Duration{0, s}}, promotion: Promotion{IsSourceLost: true}},
		"data loss is allowed": {source: followingCluster{points: []time.Duration{0, s}}, promotion: Promotion{AllowsDataLoss: true}},
		"replaced":             {source: followingCluster{points: []time.Duration{-60 * s}}, fence: "other/1", refusal: "cluster other"},
		"closed for this one":  {source: followingCluster{points: []time.Duration{-60 * s}}, fence: "new/1"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &test.source
			c.began = time.Now()
			c.state.ID = "new"
			c.state.Restore.Phase = partition.RestoreFollowing
			c.state.Standby.Source.ClusterID = "old"
			c.state.Standby.Progress.Fence = test.fence
			test.promotion.Standby = c

			_, err := test.promotion.Run(t.Context())
			isRefused := errors.Is(err, ErrNotPromotable) && strings.Contains(err.Error(), test.refusal)
			if want := test.refusal != ""; isRefused != want {
				t.Errorf("%s: got %v, want the refusal %q", name, err, test.refusal)
			}
			if phase := c.state.Restore.Phase; (phase == partition.RestoreComplete) == isRefused {
				t.Errorf("%s: the restore is in the phase %q, want it complete: %t", name, phase, !isRefused)
			}
			if c.state.Standby.Promotion.IsRunning {
				t.Errorf("%s: the promotion is still running", name)
			}
			if took := time.Since(c.began); took > test.longest {
				t.Errorf("%s: it took %v, want at most %v", name, took, test.longest)
			}
		})
	}
}

func TestStalledPromotionAdvisesOnlyFlagsThatItLacks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		standby := fixedCluster{&mapjson.Cluster{ID: "new"}}
		standby.state.Restore.Phase = partition.RestoreFollowing
		for _, allowsDataLoss := range []bool{false, true} {
			promotion := Promotion{Standby: standby, AllowsDataLoss: allowsDataLoss, Wait: time.Minute}
			_, err := promotion.Run(t.Context())
			if strings.Contains(err.Error(), "add --allow-data-loss") == allowsDataLoss {
				t.Errorf("with --allow-data-loss=%t: got %v", allowsDataLoss, err)
			}
		}
	})
}
