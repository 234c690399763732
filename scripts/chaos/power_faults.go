package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
)

// powerLosses has the totals of a trial's power losses.
type powerLosses struct {
	clusterID           string
	recreateEvery       int // number of power losses from one loss of all coordinators to the next; 0 means never
	count, recreated    int
	coordinators, nodes powerfs.Loss
}

// add counts a power loss, and describes what was lost.
func (p *powerLosses) add(lost map[string]powerfs.Loss, members []*cluster.Member) string {
	p.count++
	var words []string
	for _, m := range members {
		total := &p.coordinators
		loss := lost[m.Name]
		if m.Node {
			total = &p.nodes
		}
		total.Bytes += loss.Bytes
		total.Names += loss.Names
		if loss != (powerfs.Loss{}) {
			words = append(words, fmt.Sprintf("%s lost %d bytes, %d names", m.Name, loss.Bytes, loss.Names))
		}
	}
	return cmp.Or(strings.Join(words, "; "), "everything was synced")
}

// cutPower cuts the power at a random moment. One time in three a process is killed first, so that the
// partition map is changing. One time in five the power fails again while the processes start.
func (n *nemesis) cutPower(ctx context.Context, kind string) error {
	n.sleepBetween(ctx, 300*time.Millisecond, 2*time.Second)
	defer n.record(kind, "the power is about to fail")()
	choose := []victims{oneNode, oneCoordinator, noMember, noMember, noMember, noMember}[n.random.IntN(6)]
	for _, m := range choose(n) {
		n.log("kill -9 %s", m.Name)
		if err := m.Kill(); err != nil {
			return err
		}
		n.sleepBetween(ctx, 0, 1500*time.Millisecond)
	}
	for {
		if err := n.loseUnsynced(ctx); err != nil {
			return err
		}
		if err := n.startAfterLoss(ctx); err != nil {
			return err
		}
		if n.random.IntN(5) > 0 || !n.sleepBetween(ctx, 0, 2*time.Second) {
			return nil
		}
	}
}

// loseUnsynced kills all processes, and drops some or all of what they have not synced.
func (n *nemesis) loseUnsynced(ctx context.Context) error {
	defer n.disks.Restore()
	for _, m := range n.cluster.Members() {
		if n.random.IntN(3) > 0 { // a disk that stalls first has more unsynced data to lose
			defer n.disks.Faults(m.Name).Hold(powerfs.Sync)()
		}
	}
	n.sleepBetween(ctx, 0, 100*time.Millisecond)
	n.disks.Cut()
	awaitExit := n.cluster.Kill()
	survivors := []float64{0, 0, 0, 0.1, 0.5, 0.9}[n.random.IntN(6)] // the disks have this share of the unsynced data
	lost, err := n.disks.Lose(func() bool { return n.random.Float64() < survivors })
	awaitExit()
	if err != nil {
		return inconclusive("lose unsynced data: %w", err)
	}
	description := n.power.add(lost, n.cluster.Members())
	n.log("power loss %d: %s", n.power.count, description)
	return n.cluster.UnexpectedExit()
}

// startAfterLoss starts all processes. After some losses, the coordinators start with empty directories. The nodes
// have the current partition map too, so no acknowledged write may be lost.
func (n *nemesis) startAfterLoss(ctx context.Context) error {
	p := &n.power
	if p.recreateEvery == 0 || p.count%p.recreateEvery != 0 {
		return cli.Inconclusively(n.cluster.Start())
	}
	n.log("the coordinators' directories are lost")
	p.recreated++
	parent := filepath.Dir(n.cluster.Coordinators[0].Data) // the next power loss must not bring the directories back
	if err := errors.Join(n.cluster.RecreateCoordinators(p.clusterID), syncPath(parent), n.cluster.Start()); err != nil {
		return inconclusive("recreate the coordinators: %w", err)
	}
	return n.recoverMap(ctx)
}

// recoverMap makes new coordinators continue from the map that the nodes have. The
// command works once all nodes have reported.
func (n *nemesis) recoverMap(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	command := cluster.RecoverMap()
	return n.cluster.Wait(ctx, "the map is recovered", func(ctx context.Context) error {
		return n.cluster.Send(ctx, command)
	})
}

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
