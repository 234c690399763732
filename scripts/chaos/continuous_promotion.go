package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// cancelledSwitches is how often a trial cancels the switch before it lets the command finish.
	cancelledSwitches = 2
	// exitRejected is the exit code of a command whose precondition does not hold.
	exitRejected = 3
)

// promoteAfterDisaster kills the source for good. Both standbys must open with the newest point of the repository, but
// not while the source runs.
func (t *continuousTest) promoteAfterDisaster(ctx context.Context) error {
	if servesClients(ctx, t.standby.cluster) {
		return violation("the standby serves clients before its promotion")
	}
	if err := t.checkRemoteRefuses(ctx, "the old cluster is running"); err != nil {
		return err
	}

	var fault errgroup.Group
	fault.Go(func() error { return t.standby.interrupt(ctx) })
	t.sleepBetween(ctx, 0, 2*time.Second)
	t.log("kill -9 all processes, for good")
	t.cluster.Kill()()

	newest, errList := t.newestPoint(ctx)
	promoted, errPromote := t.promote(ctx, "--source-lost")
	if err := errors.Join(errList, errPromote, fault.Wait()); err != nil {
		return err
	}
	if promoted.claimed.Before(newest) {
		return violation("the standby was promoted at %v, but the repository reaches %v", promoted.claimed, newest)
	}

	if err := t.addState(ctx, promoted, t.standby.cluster, "" /* prefix */, promoted.claimed); err != nil {
		return err
	}
	if err := t.cluster.RunJSON(ctx, nil, t.backupArgs("verify", t.url)...); err != nil {
		return violation("%v", err)
	}
	return t.promoteRemote(ctx, &restoredState{claimed: newest})
}

// checkRemoteRefuses checks that the second standby cannot be promoted by mistake.
func (t *continuousTest) checkRemoteRefuses(ctx context.Context, reason string) error {
	err := t.remote.RunJSON(ctx, nil, "backup", "promote")
	if err == nil || !strings.Contains(err.Error(), reason) || servesClients(ctx, t.remote) {
		return violation("the promotion of the second standby: got %v, want a refusal with %q", err, reason)
	}
	return nil
}

// promoteRemote promotes the second standby after the source's end, which it must have reached.
func (t *continuousTest) promoteRemote(ctx context.Context, want *restoredState, flags ...string) error {
	var point printedPoint
	if err := t.remote.RunJSON(ctx, &point, append([]string{"backup", "promote"}, flags...)...); err != nil {
		return violation("the second standby: %v", err)
	}
	if point.Time.Before(want.claimed) {
		return violation("the second standby was promoted at %v, but the repository reaches %v", point.Time, want.claimed)
	}

	promoted := &restoredState{name: "the second standby", claimed: point.Time, isFinal: want.isFinal}
	return t.addState(ctx, promoted, t.remote, "" /* prefix */, t.start)
}

// promote repeats the command until it succeeds, as an operator would. The result has not been read yet.
func (t *continuousTest) promote(ctx context.Context, flags ...string) (*restoredState, error) {
	var point printedPoint
	err := await(ctx, t.standby.cluster, "the standby is promoted", func(ctx context.Context) error {
		return t.runPromote(ctx, &point, flags...)
	})
	return &restoredState{name: "the promoted standby", claimed: point.Time}, err
}

// runPromote runs "holdfast backup promote" once, and logs the result.
func (t *continuousTest) runPromote(ctx context.Context, into any, flags ...string) error {
	args := append([]string{"backup", "promote"}, flags...)
	if err := t.standby.cluster.RunJSON(ctx, into, args...); err != nil {
		t.standby.log("%v", err)
		wait.Sleep(ctx, 500*time.Millisecond) // the caller may retry at once
		return err
	}
	t.standby.log("holdfast %s has succeeded", strings.Join(args, " "))
	return nil
}

func (t *continuousTest) fromFlag() string {
	return "--from=" + strings.Join(t.cluster.HTTPAddresses(), ",")
}

// switchToStandby makes a planned switch, while it watches that the two clusters never serve at the same time.
func (t *continuousTest) switchToStandby(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	watching, stop := context.WithCancel(ctx)
	group.Go(func() error {
		for wait.Sleep(watching, 50*time.Millisecond) {
			// A promotion is final, so the standby still serves when the source is asked.
			if servesClients(watching, t.standby.cluster) && servesClients(watching, t.cluster) {
				return violation("the source serves clients after the standby has opened")
			}
		}
		return nil
	})
	group.Go(func() error {
		defer stop()
		return t.switchUnderFaults(ctx)
	})
	return group.Wait()
}

func (t *continuousTest) switchUnderFaults(ctx context.Context) error {
	for i := 0; i < cancelledSwitches && !servesClients(ctx, t.standby.cluster); i++ {
		if err := t.interruptSwitch(ctx); err != nil {
			return err
		}
		if err := t.besideFault(ctx, func() error { return t.cancelSwitch(ctx) }); err != nil {
			return err
		}
	}

	// In half of the trials, the last command finishes a switch that an earlier one has begun.
	if t.random.IntN(2) == 0 {
		if err := t.interruptSwitch(ctx); err != nil {
			return err
		}
	}
	var promoted *restoredState
	err := t.besideFault(ctx, func() (err error) {
		promoted, err = t.promote(ctx, t.fromFlag())
		return err
	})
	if err != nil {
		return err
	}
	promoted.isFinal = true
	if err := t.addState(ctx, promoted, t.standby.cluster, "" /* prefix */, time.Now()); err != nil {
		return err
	}

	last, err := t.newestPoint(ctx)
	if err != nil {
		return err
	}

	// The source must remain closed after a restart. Its clients are still running, and would lose their writes.
	if err := kill(allMembers, time.Second)(t.nemesis, ctx, "kill everything"); err != nil {
		return err
	}
	if err := await(ctx, t.cluster, "the source has restarted", t.cluster.FullyReplicated); err != nil {
		return err
	}
	wait.Sleep(ctx, 4*time.Second) // the primaries take over, and a node would store its first point

	if newest, err := t.newestPoint(ctx); err != nil || newest.After(last) {
		return violation("a point follows the switch at %v: got %v, %v", last, newest, err)
	}
	return t.checkRemoteAfterSwitch(ctx, promoted)
}

// checkRemoteAfterSwitch checks that the second standby knows of the switch, and has all writes up to it.
func (t *continuousTest) checkRemoteAfterSwitch(ctx context.Context, final *restoredState) error {
	const finding = "standby-source-closed"
	err := await(ctx, t.remote, "the second standby reports "+finding, func(ctx context.Context) error {
		var status struct{ Findings []struct{ Code string } }
		if err := t.remote.Get(ctx, "/v1/status", &status); err != nil {
			return err
		}
		if !slices.Contains(status.Findings, struct{ Code string }{finding}) {
			return fmt.Errorf("its findings are %v", status.Findings)
		}
		return nil
	})
	if err != nil {
		return violation("%v", err)
	}

	if err := t.checkRemoteRefuses(ctx, "closed for a switch"); err != nil {
		return err
	}
	return t.promoteRemote(ctx, final, "--source-lost")
}

// interruptSwitch kills the command as soon as it has closed the source.
func (t *continuousTest) interruptSwitch(ctx context.Context) error {
	t.rest(ctx)
	running, killCommand := context.WithCancel(ctx)
	var command sync.WaitGroup
	command.Go(func() { _, _ = t.promote(running, t.fromFlag()) }) // any outcome is allowed
	err := await(ctx, t.cluster, "the source is closed", func(ctx context.Context) error {
		var described mapjson.Cluster
		if err := t.cluster.Get(ctx, "/v1/cluster", &described); err != nil || described.Closure.IsClosed {
			return err
		}
		return errors.New("it is open")
	})
	killCommand()
	command.Wait()
	return err
}

// besideFault takes a step shortly before or after the beginning of a fault in either cluster.
func (t *continuousTest) besideFault(ctx context.Context, step func() error) error {
	victim := []*nemesis{t.nemesis, t.standby}[t.random.IntN(2)]
	var fault errgroup.Group
	fault.Go(func() error { return victim.interrupt(ctx) })

	t.sleepBetween(ctx, 0, time.Second)
	err := step()
	return errors.Join(err, fault.Wait())
}

// cancelSwitch checks that the source serves again after a cancellation, or that the standby serves if it is too late.
func (t *continuousTest) cancelSwitch(ctx context.Context) error {
	isTooLate := false
	err := await(ctx, t.standby.cluster, "the switch is cancelled", func(ctx context.Context) error {
		err := t.runPromote(ctx, nil, "--cancel", t.fromFlag())
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == exitRejected {
			isTooLate = servesClients(ctx, t.standby.cluster)
		}
		if isTooLate {
			return nil
		}
		return err
	})
	if err != nil || isTooLate {
		return err
	}

	if err := t.awaitNumbers(ctx, sourcePartitions); err != nil {
		return fmt.Errorf("after a cancelled switch: %w", err)
	}
	return nil
}

// servesClients reports whether any node of a cluster serves a read.
func servesClients(ctx context.Context, c *cluster.Cluster) bool {
	for _, m := range c.Nodes {
		asking, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		response, err := m.Do(asking, http.MethodGet, "/v1/kv/never-written", "")
		cancel()
		if err == nil && response.Status == http.StatusNotFound {
			return true
		}
	}
	return false
}
