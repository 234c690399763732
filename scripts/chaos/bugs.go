package main

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// bug breaks one guarantee. The flag -sabotage plants the bug, and a trial must notice it.
type bug struct {
	name          string
	noticedBy     string                 // a kind of fault, a kind of file, an ending, or an example
	edits         []overlay.Edit         // changes of the binary
	lie           func(path string) bool // the paths whose fsync has no effect
	isRace        bool                   // only the race detector notices the bug
	backups       int                    // this value replaces the flag -backups
	tellers       int                    // this value replaces the flag -tellers
	needsGap      bool                   // this value replaces the flag -gap
	recreateEvery int                    // this value replaces the flag -recreate
}

func edit(file, old, replacement string) []overlay.Edit {
	return []overlay.Edit{{File: file, Old: old, New: replacement}}
}

// recoveryAborts makes a participant drop its part of a committed transaction whose driver has died (rule X5).
var recoveryAborts = append(
	edit("dataplane/internal/replication/twophase/recover.go", "d.finish(entry.Branch(branch[0]))", "d.finish(entry.Abort)"),
	edit("dataplane/internal/replication/twophase/recover.go", "d.finish(o.Step.Branch)", "d.finish(entry.Abort)")...)

var faultBugs = []bug{
	{name: "ignored-wal-error", noticedBy: "failed disk", edits: edit("dataplane/internal/storage/wal_writer.go",
		"if err := w.writeBatch(); err != nil {", "if err := w.writeBatch(); err != nil && false {")},
	{name: "ignored-raft-error", noticedBy: "failed disk of a coordinator", edits: edit("coordinator/internal/raftgroup/raft_stores.go",
		`return s.fail(fmt.Errorf("write Raft's %s: %w", what, err))`, "return err")},
	// Each of these two removes half of rule R1.
	{name: "dirty-reads", noticedBy: "delay", edits: edit("dataplane/internal/replication/replica/log.go",
		"return counts == nil || counts[counterOf(key)].Load() == 0", "return counts == nil || len(key) >= 0")},
	{name: "expired-grants", noticedBy: "isolate", edits: edit("dataplane/internal/replication/replica/read.go",
		"return v != nil && now < v.GrantUntil()", "return v != nil && v.GrantUntil() != 0")},
	{name: "redis-unchecked-write", noticedBy: "restart node", edits: edit("dataplane/internal/api/redis/plan.go",
		"t.Checks = append(t.Checks, v.check())", "_ = v.check()")},
	// Most failovers end within a command's timeout, so the timeout is shorter too.
	{name: "redis-unknown-as-rejected", noticedBy: "pause node", edits: append(
		edit("dataplane/internal/api/redis/failure.go", `"OUTCOMEUNKNOWN "`, `"TRYAGAIN "`),
		edit("dataplane/internal/api/request/call.go", "deadline: now.Add(timeout)", "deadline: now.Add(timeout / 5)")...)},
	{name: "redis-order-by-slot", noticedBy: "restart node", edits: edit("dataplane/internal/api/redis/pipeline.go",
		"p.conn.port == ClusterPort || p.conn.server.limits.OrderBySlot", "true")},
	{name: "redis-unconfirmed-read", noticedBy: "restart node", edits: edit("dataplane/internal/api/redis/reads.go",
		"if err == nil && !v.isSameVersion(again) {", "if false {")},
	{name: "redis-inexact-watch", noticedBy: "restart node", edits: edit("dataplane/internal/api/redis/multi.go",
		"if !v.isSameVersion(&value{etag: w.etag, absence: w.absence}) {", "if v.etag != w.etag {")},
	{name: "data-race", noticedBy: "kill everything", isRace: true, edits: edit("cmd/holdfast/node.go",
		"	config := dataplane.Config{\n", "	go func() { c.Zone = \"\" }()\n	config := dataplane.Config{\n")},
	// The bug shows only if a whole write fits between the replies of two nodes, so one node is slow.
	{name: "no-hold", noticedBy: "restart node", backups: 50, edits: append(
		edit("dataplane/internal/replication/replica/commit.go", "case r.hold.isActive():", "case r.hold.isActive() && false:"),
		edit("dataplane/backups.go", "replies := n.replicas.executors.Hold(q)",
			`if n.Self() == "n2" { <-time.After(100 * time.Millisecond) }; replies := n.replicas.executors.Hold(q)`)...)},
	{name: "torn-transfer", noticedBy: "kill everything", tellers: 16, edits: recoveryAborts},
	{name: "torn-read", noticedBy: "restart node", tellers: 16, edits: edit("dataplane/internal/replication/twophase/read.go",
		"if isUnchanged {", "if isUnchanged || true {")},
	// These break rules S1, S2 and S5 of snapshots.
	{name: "list-misses-writes", noticedBy: "delay", edits: edit("dataplane/internal/kv/listing/snapshot.go",
		"return !s.query.precedes(page.Changes.Written, keys) && ", "return ")},
	{name: "list-misses-locks", noticedBy: "restart node", tellers: 16, edits: edit("dataplane/internal/kv/listing/snapshot.go",
		" && !s.query.precedes(page.Changes.Locked, keys)", "")},
	{name: "expired-listed", noticedBy: "change weight", edits: edit("dataplane/internal/kv/listing/snapshot.go",
		"if len(overdue) == 0 {", "if true {")},
	{name: "kept-commit-record", noticedBy: "kill everything", tellers: 16, edits: edit("dataplane/internal/replication/twophase/recover.go",
		"d.then(d.forget)\n\treturn d", "d.then(ignore)\n\treturn d")},
	{name: "long-pause", noticedBy: "stale requests", edits: edit("transport/httpguard/pause.go",
		"maxPause = 10 * time.Second", "maxPause = time.Hour")},
	{name: "any-directory", noticedBy: "returning directory", edits: edit("coordinator/internal/raftgroup/raft_stream.go",
		" || binary.LittleEndian.Uint64(wanted[8:]) != uint64(s.store)", "")},
	{name: "any-address", noticedBy: "copied cluster", edits: edit("dataplane/internal/replication/peer/handshake.go",
		"&& h.Addr != n.PeerAddr {", "&& false {")},
	{name: "forgotten-addresses", noticedBy: "silent DNS server", edits: edit("transport/resolver/resolver.go",
		"return system.dial(ctx, network, address)", "return new(net.Dialer).DialContext(ctx, network, address)")},
	{name: "every-copy-fits", noticedBy: "repair without free space", edits: append(
		edit("coordinator/core/rebalance/space.go", "if h.HeadroomBytes > 0 {", "if h.HeadroomBytes > 0 && false {"),
		edit("dataplane/internal/replication/snapshot/receiver.go", "r.reserveSpace(in); err != nil", "r.reserveSpace(in); err != nil && false")...)},
}

var powerBugs = []bug{
	{name: "wal", lie: matches("wal/*.wal")},
	{name: "directories", lie: func(path string) bool { return strings.HasSuffix(path, "/") }},
	// Records of adopted epochs are in the same WAL as entries, so the binary must omit these records. The
	// coordinators' map has the epochs too, so their loss shows only after the coordinators were lost.
	{name: "epochs", recreateEvery: 2, edits: edit("dataplane/internal/storage/wal_writer.go",
		"func (w *walWriter) add(r record) {\n",
		"func (w *walWriter) add(r record) {\n	if r.kind == adoptedRecord {\n		r = record{kind: idleRecord}\n	}\n")},
	{name: "partitions", lie: matches("partitions/*.db")},
	{name: "raft", lie: func(path string) bool { return matches("raft.db")(path) || matches("progress")(path) }},
	{name: "store", lie: matches("store.json*")},
	{name: "torn-transfer", edits: recoveryAborts},
}

var damageBugs = []bug{
	// A restarted node trusts the end of its WAL: rule T4 is left out.
	{
		name:      "trusted-wal",
		noticedBy: walTail,
		edits: edit("dataplane/internal/replication/replica/executor_group.go",
			"r.unverified = !c.Verified", "r.unverified = false"),
	},
}

var upgradeBugs = []bug{
	// A node prevents a rollback as soon as it runs the new binary.
	{
		name: "converts-at-start",
		edits: edit("dataplane/maps.go", "RaiseClusterVersion(m.ClusterVersion)",
			"RaiseClusterVersion(partition.HighestClusterVersion())"),
	},
}

const restoreSources = "dataplane/backup/restore/"

// delayedBatches makes a standby retry some batches whose first attempt takes effect seconds later. That alone is no
// bug, but real faults cause it too rarely.
var delayedBatches = edit(restoreSources+"batcher.go", "	b.bytes = 0\n", `	b.bytes = 0
	if late := buildBatch(operations); b.hasFailed != nil && time.Now().UnixMilli()%8 == 0 {
		b.hasFailed.Store(true)
		time.AfterFunc(2*time.Second, func() { _, _ = b.client.Batch(context.Background(), late) })
	}
`)

var continuousBugs = []bug{
	{name: "torn-point", noticedBy: disaster, edits: edit(restoreSources+"chain_reader.go",
		"return c.addCommittedLocks(set)", "return nil")},
	{name: "lost-ttl", noticedBy: disaster, edits: edit(restoreSources+"change_set.go",
		", TTL: version.TimeLeft(now)", "")},
	{name: "lost-deletion", noticedBy: disaster, edits: edit(restoreSources+"follower_write.go",
		"err = b.remove(ctx, r.key)", "continue")},
	{name: "lost-idempotency-record", noticedBy: disaster, edits: edit(restoreSources+"follower_write.go",
		"return b.restoreResult(ctx, tags, m)", "return nil")},
	{name: "late-batch", noticedBy: disaster, edits: append(
		edit(restoreSources+"follower_write.go", "f.isInDoubt.Load() || ", ""), delayedBatches...)},
	{name: "keys-from-before-gap", noticedBy: disaster, needsGap: true, edits: edit(restoreSources+"follower_base.go",
		"return f.deleteAll(ctx, b)", "return nil")},
	{name: "pruned-chain", noticedBy: disaster, edits: edit("dataplane/backup/delete_changes.go",
		"oldest.isAfter(base)", "base.isAfter(oldest)")},
	{name: "restart-without-point", noticedBy: disaster, edits: append(
		edit("dataplane/backup/recorder.go", "r.requestedFlushes.Add(1)", "uint64(0)"),
		edit("dataplane/backup/recording.go", "!storesChanges(m) || m.Closure.IsClosed", "true")...)},
	{name: "point-after-switch", noticedBy: plannedSwitch, edits: edit("dataplane/backup/recorder.go",
		"m.Closure.Switch.String() == fence", "false")},
	// The standby applies the last point of the switch, but the command then reopens the source.
	{name: "both-serve", noticedBy: plannedSwitch, edits: edit(restoreSources+"promote.go",
		"	// Wait until the server admits clients.", `	_ = p.Source.ChangeStandby(ctx,
		partition.StandbyStep{Action: partition.StandbyReopen, ClusterID: sourceID, Switch: s})
	//`)},
	// Once a switch has begun, the standby applies no further point.
	{name: "early-switch", noticedBy: plannedSwitch, edits: edit(restoreSources+"follower.go",
		"f.progress.Fence == running.String()", `running.String() != ""`)},
}

var exampleBugs = []bug{
	// A restart loses the keys, and keeps the metadata.
	{name: "bbolt-disk", noticedBy: "bbolt", edits: edit("coordinator/cluster/kv_replica.go",
		"r.lineage != at.Lineage && c.Map().Settings.Ephemeral", "r.lineage != at.Lineage")},
	// New replicas start empty.
	{name: "memory-copies", noticedBy: "memory", edits: edit("coordinator/cluster/kv_replica.go",
		"range p.Records {", "range p.Records[:0] {")},
	// Update is only a Get and a Put.
	{name: "get-and-put", noticedBy: "memory", edits: edit("coordinator/cluster/kv_update.go",
		"	// The limit does not cancel", `	value, found, err := c.Get(ctx, key)
	if err != nil {
		return errors.New(err.Error())
	}
	if value, err = compute(value, found); err == nil {
		return c.Put(ctx, key, value)
	}
	//`)},
	// A server owns its partitions until it hears from the coordinators.
	{name: "scheduler-lease", noticedBy: "scheduler", edits: edit("coordinator/core/ownership/lease.go",
		"		if int64(now) < expiry {\n", "		if int64(now) < expiry || expiry != 0 {\n")},
}

// matches matches files by their path in a process's data directory.
func matches(pattern string) func(path string) bool {
	return func(full string) bool {
		_, below, _ := strings.Cut(full, "/")
		ok, err := path.Match(pattern, below)
		return ok && err == nil
	}
}

// runBugs runs a trial for each of the bugs that the flag -sabotage names.
func (f *commonFlags) runBugs(ctx context.Context, bugs []bug, newTrial func(b *bug) trial) error {
	trials, err := f.trialsOfBugs(bugs, newTrial)
	if err != nil {
		return err
	}
	return f.runTrials(ctx, trials)
}

func (f *commonFlags) trialsOfBugs(bugs []bug, newTrial func(b *bug) trial) ([]trial, error) {
	var trials []trial
	var names []string
	for _, b := range bugs {
		names = append(names, b.name)
		if f.Sabotage == b.name || f.Sabotage == "all" {
			t := newTrial(&b)
			t.name = b.name
			t.bug = &b
			trials = append(trials, t)
		}
	}
	if len(trials) == 0 {
		return nil, fmt.Errorf("-sabotage %q: want \"all\" or one of %q", f.Sabotage, names)
	}
	return trials, nil
}
