package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
)

// This tool reads the backups that a cluster at the trial cluster version makes.
func init() { partition.EnableTrialClusterVersion() }

type upgradeCommand struct {
	faultsCommand
	Old        string `type:"existingfile" help:"The binary that the cluster begins with; -binary is then the new one. Default: from -binary to a build with the tag nextclusterversion."`
	Rounds     int    `default:"1" help:"Rolling upgrades and rollbacks, before the upgrade that is finished."`
	Faults     bool   `help:"Inject random faults between the restarts, and stop some processes with kill -9. Without this flag, no request may fail."`
	Types      bool   `help:"Check Redis collections and databases, in place of lists, watches and backups: their checks reject keys that the history lacks."`
	Continuous bool   `default:"true" negatable:"" help:"Keep a continuous backup and long TTLs throughout, and restore them in the end. -types and -secure turn this off."`
}

// Run runs one trial, or one for each bug.
func (c *upgradeCommand) Run(ctx context.Context) error {
	if len(c.Only) > 0 || (c.Sabotage != "" && c.Old != "") {
		return errors.New("upgrade does not accept -only, or -sabotage together with -old")
	}
	if c.Types && (c.Faults || c.Redis == 0) {
		return errors.New("-types needs Redis clients, and does not accept -faults")
	}
	if c.Types {
		c.Lists = 0
		c.Watches = 0
		c.Backups = 0
	}
	c.Continuous = c.Continuous && !c.Types && !c.Secure
	if !c.Faults {
		c.Network = "none"
		c.Grey = false
	}
	if err := c.probeNetwork(); err != nil {
		return err
	}
	newTrial := func(b *bug) trial {
		u := &upgrade{flags: c}
		t := c.newTrial(&kind{name: "upgrade", isScript: true, inject: func(_ *nemesis, ctx context.Context, _ string) error { return u.run(ctx) }})
		prepare := t.prepare
		t.prepare = func(n *nemesis, o *cluster.Options) (func(context.Context) error, error) {
			if err := u.findBinaries(ctx, o, b); err != nil {
				return nil, err
			}
			n.newBinary = u.new.path
			n.hasUncheckedKeys = c.Continuous
			test, err := prepare(n, o)
			return func(ctx context.Context) error {
				u.nemesis = n
				u.expectOldGuarantees()
				return test(ctx)
			}, err
		}
		return t
	}
	if c.Sabotage != "" {
		return c.runBugs(ctx, upgradeBugs, newTrial)
	}
	return c.runTrials(ctx, []trial{newTrial(&bug{})})
}

// binary is a build of holdfast.
type binary struct {
	name, path     string
	clusterVersion partition.ClusterVersion // the highest one that it knows
}

// upgrade replaces the binaries of a cluster under load.
type upgrade struct {
	*nemesis
	flags    *upgradeCommand
	old, new binary
	sessions []session
}

// findBinaries builds the new binary if necessary, and makes the cluster begin with the old one.
func (u *upgrade) findBinaries(ctx context.Context, o *cluster.Options, b *bug) (err error) {
	if o.Binary == "" {
		if o.Binary, err = cluster.Binary(); err != nil {
			return err
		}
	}
	u.old = binary{name: "old", path: cmp.Or(u.flags.Old, o.Binary)}
	u.new = binary{name: "new", path: o.Binary}
	if u.flags.Old == "" {
		u.new.path = filepath.Join(o.Dir, "holdfast-next")
		tags := "-tags=nextclusterversion"
		if len(b.edits) > 0 {
			tags += "," + overlay.NoAssertions
		}
		if err := overlay.Build(ctx, o.Dir, b.edits, "./cmd/holdfast", u.new.path, tags, fmt.Sprint("-race=", u.flags.Race)); err != nil {
			return err
		}
	}
	o.Binary = u.old.path
	if err := errors.Join(u.old.readClusterVersion(ctx), u.new.readClusterVersion(ctx)); err != nil {
		return err
	}
	if u.old.clusterVersion > u.new.clusterVersion {
		return fmt.Errorf("the old binary knows cluster version %d, and the new one only %d: swap -old and -binary", u.old.clusterVersion, u.new.clusterVersion)
	}
	return nil
}

func (p *binary) readClusterVersion(ctx context.Context) error {
	var version struct {
		ClusterVersion partition.ClusterVersion `json:"highest_cluster_version"`
	}
	out, err := exec.CommandContext(ctx, p.path, "version", "--json").Output()
	if err == nil {
		err = json.Unmarshal(out, &version)
	}
	p.clusterVersion = version.ClusterVersion
	if err != nil || p.clusterVersion < partition.OldestSupportedClusterVersion {
		return errors.Join(fmt.Errorf("%s does not know cluster version %d: want a later binary", p.path,
			partition.OldestSupportedClusterVersion), err)
	}
	return nil
}

// run upgrades and rolls back for each round. Then it upgrades permanently, and checks that a rollback is rejected.
func (u *upgrade) run(ctx context.Context) error {
	if err := u.runRedis(ctx, redisWrites); err != nil {
		return err
	}
	if err := u.startBackup(ctx); err != nil {
		return err
	}
	for _, p := range append(slices.Repeat([]*binary{&u.new, &u.old}, u.flags.Rounds), &u.new) {
		if err := u.roll(ctx, p, u.old.clusterVersion); err != nil {
			return err
		}
		if err := u.runRedis(ctx, redisReads); err != nil {
			return err
		}
		if err := u.checkBackup(ctx, p); err != nil {
			return err
		}
	}
	if err := await(ctx, u.cluster, "the upgrade is finished", u.finish); err != nil {
		return err
	}
	u.log("upgrade finished: cluster version %d", u.new.clusterVersion)
	if u.old.clusterVersion < u.new.clusterVersion {
		if err := u.roll(ctx, &u.new, u.new.clusterVersion); err != nil { // each process reads what it has written in the new formats
			return err
		}
		// Only now is it certain that every node knows the new cluster version.
		u.lacksExactWatch.Store(false)
		u.hasSnapshots.Store(u.new.clusterVersion >= snapshotVersion)
		if err := u.checkOldIsRejected(ctx); err != nil {
			return err
		}
		u.mirrors.MayBeTorn.Store(u.new.clusterVersion < partition.ClusterVersion6)
	}
	if err := u.checkRestore(ctx); err != nil {
		return err
	}
	if err := u.awaitLists(ctx); err != nil {
		return err
	}
	if u.flags.Faults {
		return nil
	}
	if err := u.runRedis(ctx, redisReads); err != nil {
		return err
	}
	if err := u.runRedis(ctx, redisDeletions); err != nil {
		return err
	}
	return checkNoRequestFailed(u.history.Operations(), u.flags.Clients)
}

func (u *upgrade) finish(ctx context.Context) error {
	return u.cluster.Send(ctx, cluster.FinishUpgrade())
}

// roll restarts all members with a binary, in random order. The cluster version must not change.
func (u *upgrade) roll(ctx context.Context, p *binary, clusterVersion partition.ClusterVersion) error {
	u.log("all processes get the %s binary", p.name)
	members := u.cluster.Members()
	u.random.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	for i, m := range members {
		if u.flags.Faults && u.random.IntN(3) == 0 {
			if err := (&faultsTest{flags: &u.flags.faultsCommand, nemesis: u.nemesis, only: anyKind}).injectNext(ctx); err != nil {
				return err
			}
		}
		if err := u.replace(ctx, m, p); err != nil {
			return err
		}
		if !m.Node && u.flags.Old != "" {
			if err := u.electBothReleases(ctx); err != nil {
				return err
			}
		}
		if p == &u.new && slices.ContainsFunc(members[i+1:], func(o *cluster.Member) bool { return o.Node }) && u.random.IntN(4) == 0 {
			_ = u.finish(ctx) // a node is behind, so the command must not raise the cluster version
		}
	}
	if err := u.waitForRecovery(); err != nil {
		return err
	}
	return await(ctx, u.cluster, "the coordinators know the cluster versions", func(ctx context.Context) error {
		var got mapjson.Cluster
		if err := u.anyOf(u.cluster.Coordinators).Get(ctx, "/v1/cluster", &got); err != nil {
			return err
		}
		switch pending := got.Upgrade; {
		case got.ClusterVersion > clusterVersion:
			return violation("the cluster version was raised to %d while a node was behind", got.ClusterVersion)
		case got.ClusterVersion < clusterVersion, (pending != nil) != (p.clusterVersion > clusterVersion),
			pending != nil && (len(pending.Behind) > 0 || time.Until(pending.RaiseAt) < 23*time.Hour):
			return fmt.Errorf("all run the %s binary: got cluster version %d and %+v", p.name, got.ClusterVersion, pending)
		}
		return nil
	})
}

// replace restarts a member with a binary, and waits until the next member may be stopped.
func (u *upgrade) replace(ctx context.Context, m *cluster.Member, p *binary) error {
	if !u.sleepBetween(ctx, 500*time.Millisecond, time.Second) {
		return ctx.Err()
	}
	u.install(m, p)
	if p.lacksOrder() {
		u.unordered.Store(m, true)
	}
	var err error
	kind := "restart with the " + p.name + " binary"
	if u.flags.Faults && u.random.IntN(3) == 0 {
		err = kill(func(*nemesis) []*cluster.Member { return []*cluster.Member{m} }, time.Second)(u.nemesis, ctx, kind)
	} else {
		err = u.restart(kind, m, 30*time.Second)
	}
	if err != nil {
		return err
	}
	if !p.lacksOrder() {
		u.unordered.Delete(m)
	}
	if err := u.awaitMember(ctx, m); err != nil {
		return violation("%s does not come back with the %s binary: %v", m.Name, p.name, err)
	}
	return nil
}

// install sets the binary for the next start of a member.
func (u *upgrade) install(m *cluster.Member, p *binary) {
	m.Args[slices.IndexFunc(m.Args, func(arg string) bool { return arg == u.old.path || arg == u.new.path })] = p.path
}

// maxElections is far more than a release needs to win one, because it has at least an even chance against the other.
const maxElections = 30

// electBothReleases kills the leading coordinator until each release has won an election. It does nothing if all
// coordinators run the same release.
func (n *nemesis) electBothReleases(ctx context.Context) error {
	isNew := func(m *cluster.Member) bool { return slices.Contains(m.Args, n.newBinary) }
	isOld := func(m *cluster.Member) bool { return !isNew(m) }
	if !slices.ContainsFunc(n.cluster.Coordinators, isNew) || !slices.ContainsFunc(n.cluster.Coordinators, isOld) {
		return nil
	}

	var winners []*cluster.Member
	for range maxElections {
		winner, err := n.forceElection(ctx)
		if err != nil {
			return violation("coordinators of two releases elect no leader: %v", err)
		}
		n.log("%s leads, and runs the new binary: %t", winner.Name, isNew(winner))

		winners = append(winners, winner)
		if slices.ContainsFunc(winners, isNew) && slices.ContainsFunc(winners, isOld) {
			return nil
		}
	}
	return violation("the same release has won %d elections in a row", maxElections)
}

// forceElection kills the leader when all coordinators are ready, and starts it again when another one leads.
func (n *nemesis) forceElection(ctx context.Context) (winner *cluster.Member, err error) {
	if err := n.awaitCoordinators(ctx); err != nil {
		return nil, err
	}
	leader, err := n.awaitLeader(ctx)
	if err != nil {
		return nil, err
	}

	defer n.record("election", "kill -9 "+leader.Name+", the leader")()
	if err := leader.Kill(); err != nil {
		return nil, err
	}
	if winner, err = n.awaitLeader(ctx); err != nil {
		return nil, err
	}
	if err := leader.Start(); err != nil {
		return nil, err
	}
	return winner, n.awaitCoordinators(ctx)
}

func (n *nemesis) awaitCoordinators(ctx context.Context) error {
	return await(ctx, n.cluster, "all coordinators are ready", func(ctx context.Context) error {
		return forEach(n.cluster.Coordinators, func(m *cluster.Member) error { return m.Get(ctx, "/readyz", nil) })
	})
}

// awaitMember waits as holdfast wait-ready does. With faults, it does not wait for the replicas.
func (u *upgrade) awaitMember(ctx context.Context, m *cluster.Member) error {
	path := "/readyz"
	if m.Node && !u.flags.Faults {
		path = "/syncz"
	}
	return await(ctx, u.cluster, m.Name+" is ready", func(ctx context.Context) error { return m.Get(ctx, path, nil) })
}

// checkOldIsRejected starts the old binary on the directories of a node and a coordinator, and as a new node.
func (u *upgrade) checkOldIsRejected(ctx context.Context) error {
	for _, m := range []*cluster.Member{u.anyNode(), u.anyOf(u.cluster.Coordinators)} {
		ended := u.record("old binary", m.Name+" is started with the old binary")
		m.Stop(30 * time.Second)
		before, errBefore := m.HashData()
		err := u.wantRejection(ctx, m)
		after, errAfter := m.HashData()
		if before != after {
			err = errors.Join(err, violation("the old binary has changed the directory of %s", m.Name))
		}
		u.install(m, &u.new)
		if err := errors.Join(errBefore, err, errAfter, m.Start(), u.awaitMember(ctx, m)); err != nil {
			return err
		}
		ended()
	}
	newcomer, err := u.cluster.NewNode()
	if err != nil {
		return err
	}
	return u.wantRejection(ctx, newcomer)
}

// wantRejection starts a member with the old binary. It must exit, and say which release it needs.
func (u *upgrade) wantRejection(ctx context.Context, m *cluster.Member) error {
	u.install(m, &u.old)
	if err := m.Start(); err != nil {
		return err
	}
	defer m.Stop(time.Second)
	select {
	case <-m.Exited():
	case <-time.After(30 * time.Second):
	case <-ctx.Done():
		return ctx.Err()
	}
	if log := m.LogTail(3); m.ExitCode() <= 0 || !strings.Contains(log, fmt.Sprintf("cluster version %d needs holdfast release", u.new.clusterVersion)) {
		return violation("the old binary of %s is not rejected: exit code %d, and the log ends with\n%s", m.Name, m.ExitCode(), log)
	}
	u.log("%s", m.LogTail(1))
	return nil
}

// checkNoRequestFailed checks the requests of the HTTP clients and listers that know all nodes. The others also ask nodes
// that are down, and the Redis clients retry no command after a node has closed their connection.
func checkNoRequestFailed(operations []history.Operation, clients int) error {
	count := 0
	for i := range operations {
		o := &operations[i]
		isLister := o.Client >= firstLister && o.Client < firstTokenClient
		if (o.Client > clients && !isLister) || !workload.KnowsAllNodes(o.Client) {
			continue
		}
		count++
		if o.Outcome != history.Applied && o.Outcome != history.ConditionFailed {
			return violation("a request failed at %.1f s: %s: %s", o.Call.Seconds(), cmp.Or(o.Key, string(o.Kind)), o.Detail)
		}
	}
	if count == 0 {
		return inconclusive("no client knew all nodes")
	}
	fmt.Printf("none of the %d requests of the clients that know all nodes has failed\n", count)
	return nil
}
