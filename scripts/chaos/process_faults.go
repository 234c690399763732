package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// victims chooses the members that a fault hits.
type victims func(n *nemesis) []*cluster.Member

func noMember(*nemesis) []*cluster.Member   { return nil }
func oneNode(n *nemesis) []*cluster.Member  { return []*cluster.Member{n.anyNode()} }
func allNodes(n *nemesis) []*cluster.Member { return n.cluster.Nodes }
func oneCoordinator(n *nemesis) []*cluster.Member {
	return []*cluster.Member{n.anyOf(n.cluster.Coordinators)}
}
func allCoordinators(n *nemesis) []*cluster.Member { return n.cluster.Coordinators }
func allMembers(n *nemesis) []*cluster.Member      { return n.cluster.Members() }

func twoNodes(n *nemesis) []*cluster.Member {
	first := n.anyNode()
	return []*cluster.Member{first, n.anyOf(without(n.cluster.Nodes, first))}
}

func without(members []*cluster.Member, m *cluster.Member) []*cluster.Member {
	return slices.DeleteFunc(slices.Clone(members), func(o *cluster.Member) bool { return o == m })
}

func namesOf(members []*cluster.Member) string {
	var names []string
	for _, m := range members {
		names = append(names, m.Name)
	}
	return strings.Join(names, " ")
}

// forEach calls do for all members, and returns all errors.
func forEach(members []*cluster.Member, do func(*cluster.Member) error) (err error) {
	for _, m := range members {
		err = errors.Join(err, do(m))
	}
	return err
}

// kill kills members, and starts them again after at most the time given.
func kill(choose victims, longest time.Duration) injector {
	return func(n *nemesis, ctx context.Context, kind string) error {
		members := choose(n)
		defer n.record(kind, "kill -9 "+namesOf(members))()
		if err := forEach(members, (*cluster.Member).Kill); err != nil {
			return err
		}
		n.sleepBetween(ctx, 100*time.Millisecond, longest)
		return forEach(members, (*cluster.Member).Start)
	}
}

func pause(choose victims) injector {
	return func(n *nemesis, ctx context.Context, kind string) error {
		members := choose(n)
		defer n.record(kind, "SIGSTOP "+namesOf(members))()
		if err := forEach(members, (*cluster.Member).Pause); err != nil {
			return err
		}
		n.sleepBetween(ctx, 200*time.Millisecond, n.longestPause)
		return forEach(members, (*cluster.Member).Resume)
	}
}

// stutter lets a node run for 0.1 s of every 0.8 s. That time is enough for its heartbeats.
func (n *nemesis) stutter(ctx context.Context, kind string) error {
	m := n.anyNode()
	defer n.record(kind, m.Name+" is paused for 0.7 s of every 0.8 s")()
	ctx, cancel := context.WithTimeout(ctx, workload.Between(n.random, 2*time.Second, 12*time.Second))
	defer cancel()
	return pauseInTurns(ctx, m, 700*time.Millisecond, 100*time.Millisecond)
}

// pauseInTurns pauses and resumes a member until ctx is done.
func pauseInTurns(ctx context.Context, m *cluster.Member, paused, running time.Duration) error {
	for ctx.Err() == nil {
		if err := m.Pause(); err != nil {
			return err
		}
		wait.Sleep(ctx, paused)
		if err := m.Resume(); err != nil {
			return err
		}
		wait.Sleep(ctx, running)
	}
	return nil
}

// awaitStart waits up to 10 s for a member that an earlier fault has just started. A process that is still starting
// has no handler for SIGTERM, and exits if its disk rejects writes.
func awaitStart(m *cluster.Member) *cluster.Member {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	_ = wait.Until(ctx, m.Name+" responds", func(ctx context.Context) error {
		_, err := m.Do(ctx, http.MethodGet, "/livez", "") // any status counts, because the examples lack this route
		return err
	})
	return m
}

// restart sends SIGTERM to a member, and starts it again. The member must exit in time, and without an error.
func (n *nemesis) restart(kind string, m *cluster.Member, timeout time.Duration) error {
	awaitStart(m)
	defer n.record(kind, "restart "+m.Name)()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := m.Terminate(ctx); err != nil {
		return fmt.Errorf("%w\n%s", err, m.LogTail(20))
	}
	return m.Start()
}

// stopNode restarts a node as a service manager does. An example may wait for a successor until the SIGKILL.
func (n *nemesis) stopNode(_ context.Context, kind string) error {
	m := n.anyNode()
	defer n.record(kind, "SIGTERM "+m.Name+", and kill -9 after 20 s")()
	m.Stop(20 * time.Second)
	return m.Start()
}
