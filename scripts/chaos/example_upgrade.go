package main

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// release contains the binaries of a cluster whose nodes are servers on the cluster library.
type release struct{ name, coordinator, server string }

func (r release) binaryOf(m *cluster.Member) string {
	if m.Node {
		return r.server
	}
	return r.coordinator
}

// beginWithOldBinary replaces the binary of the options, and remembers it as the new one.
func (n *nemesis) beginWithOldBinary(o *cluster.Options, old string) (err error) {
	n.newBinary = o.Binary
	o.Binary = old
	if n.newBinary == "" {
		n.newBinary, err = cluster.Binary()
	}
	return err
}

// upgradeAndRollBack gives all processes the new release, then the old one, and then the new one again. Finally it
// raises the cluster version.
func (t *keyTest) upgradeAndRollBack(ctx context.Context) error {
	old := release{name: "old", coordinator: t.flags.Old, server: t.flags.OldServer}
	current := release{name: "new", coordinator: t.newBinary, server: filepath.Join(t.dir, serverFile)}
	for _, step := range []struct{ from, to release }{{old, current}, {current, old}, {old, current}} {
		if err := t.roll(ctx, step.from, step.to); err != nil {
			return err
		}
	}
	t.lacksUpdate.Store(false)

	// The faults that follow meet the features of the new cluster version, which begin under load.
	t.log("the upgrade is finished")
	return await(ctx, t.cluster, "the cluster version is raised", func(ctx context.Context) error {
		return t.cluster.Send(ctx, cluster.FinishUpgrade())
	})
}

// roll restarts all members with another release, in random order.
func (t *keyTest) roll(ctx context.Context, from, to release) error {
	t.log("all processes get the %s release", to.name)
	members := t.cluster.Members()
	t.random.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })

	for _, m := range members {
		position := slices.Index(m.Args, from.binaryOf(m))
		if position < 0 {
			return inconclusive("%s does not run the %s release: %q", m.Name, from.name, m.Args)
		}
		m.Args[position] = to.binaryOf(m)

		if err := t.restart("restart with the "+to.name+" release", m, 30*time.Second); err != nil {
			return err
		}
		if err := t.waitForRecovery(); err != nil {
			return violation("the cluster does not recover after %s has got the %s release: %v", m.Name, to.name, err)
		}
		if m.Node {
			continue
		}
		if err := t.electBothReleases(ctx); err != nil {
			return err
		}
	}
	return nil
}
