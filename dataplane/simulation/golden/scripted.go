package golden

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation"
	"github.com/holdfast-io/holdfast/partition"
)

// The simulator runs only data nodes, which own no partitions and are never ephemeral. The scripts in this file
// therefore write Raft logs with the missing commands, and with effects that a schedule produces only by chance. They
// also include commands that must be rejected or skipped.

// scriptTerm is the term of all entries of a script.
const scriptTerm = 3

// The numbers of the nodes.
const (
	n1 = 1 + iota
	n2
	n3
	n4
)

// The lineage with which all partitions begin, and the one after a loss of their data.
const (
	firstLineage  = 7
	secondLineage = 8
)

// scriptNode returns the first incarnation of the node with the given number.
func scriptNode(i int) partition.Node {
	return partition.Node{
		ID:                    partition.NodeID(fmt.Sprint("n", i)),
		Store:                 partition.StoreID(100 + i),
		IncarnationNumber:     1,
		IncarnationID:         partition.IncarnationID(1000 * i),
		PeerAddr:              fmt.Sprint("host", i, ":7071"),
		Weight:                1,
		HighestClusterVersion: partition.LatestClusterVersion,
	}
}

// scriptPartition returns a configuration whose primary is the first of the nodes.
func scriptPartition(id partition.ID, epoch partition.Epoch, lineage uint32, nodes ...int) partition.Configuration {
	c := partition.Configuration{ID: id, Epoch: epoch, Lineage: lineage, MinInSync: 1, Primary: scriptNode(nodes[0]).ID}
	for _, i := range slices.Sorted(slices.Values(nodes)) {
		c.Replicas = append(c.Replicas, partition.Replica{Node: scriptNode(i).ID, Store: scriptNode(i).Store})
	}
	return c
}

// startScript creates a cluster of three nodes. n1 is the primary of two partitions, and n2 of the other two.
func startScript(isEphemeral bool) []state.Command {
	settings := partition.Settings{
		Partitions:        4,
		ReplicationFactor: 2,
		MinInSync:         1,
		ExpectNodes:       3,
		Ephemeral:         isEphemeral,
	}
	script := []state.Command{
		state.CreateCluster{
			ClusterID:      "golden",
			Application:    "library",
			Settings:       settings,
			ClusterVersion: partition.LatestClusterVersion,
		},
	}
	for i := 1; i <= 3; i++ {
		script = append(script, state.RegisterNode{
			Node:        scriptNode(i),
			StartsEmpty: isEphemeral,
			Stateless:   isEphemeral,
		})
	}
	return append(script,
		state.PlacePartitions{Configurations: []partition.Configuration{
			scriptPartition(0, 1, firstLineage, n1, n2),
			scriptPartition(1, 1, firstLineage, n1, n3),
			scriptPartition(2, 1, firstLineage, n2, n1),
			scriptPartition(3, 1, firstLineage, n2, n3),
		}},
		state.ConfirmReplicas{Nodes: scriptPartition(0, 1, firstLineage, n1, n2, n3).Replicas},
	)
}

// acquire returns the command with which a node asks to own partitions, at a time of the leader's clock.
func acquire(node int, clock uint64, ids ...partition.ID) state.ChangeOwners {
	n := scriptNode(node)
	return state.ChangeOwners{
		Session: partition.OwnerSession{ID: uint64(node), Node: n.ID, Incarnation: n.Incarnation()},
		Acquire: ids,
		Time:    clock,
	}
}

// token returns a list with the fencing token of one partition's owner.
func token(id partition.ID, value uint64) []partition.OwnerToken {
	return []partition.OwnerToken{{Partition: id, Token: value}}
}

// expire returns the command with which the leader of a term removes an ephemeral node whose lease has expired.
func expire(node int, term uint64, live ...partition.NodeID) state.ExpireNode {
	n := scriptNode(node)
	return state.ExpireNode{Node: n.ID, Incarnation: n.Incarnation(), LiveNodes: live, Term: term}
}

// ownersScript acquires, releases and revokes the ownership of partitions.
func ownersScript() []state.Command {
	restarted := scriptNode(n2)
	restarted.IncarnationNumber++
	restarted.IncarnationID++

	return append(startScript(false),
		acquire(n1, 100, 0, 1, 2),                 // n1 is not the primary of partition 2
		acquire(n2, 50, 2, 3),                     // the clock has gone back
		acquire(n1, 200, 0),                       // the partition has an owner
		state.ChangeOwners{Release: token(0, 99)}, // the token is not the owner's
		state.ChangeOwners{Release: token(0, 100)},
		state.ChangeOwners{Revoke: token(1, 101)},
		state.EndOwners{Term: scriptTerm - 1, Tokens: token(1, 101)}, // the term is stale
		state.EndOwners{Term: scriptTerm, Tokens: token(1, 101)},
		acquire(n1, 300, 0, 1),
		expire(n1, scriptTerm), // the cluster is not ephemeral
		state.RegisterNode{
			Node:                restarted,
			AcceptedIncarnation: partition.Incarnation{Number: 1, ID: 2000},
			LiveNodes:           []partition.NodeID{"n1", "n3"},
		},
	)
}

// ephemeralScript lets nodes without a disk expire, and places their partitions anew.
func ephemeralScript() []state.Command {
	successor := scriptNode(n1)
	successor.Store = 201
	successor.IncarnationID++
	join := state.RegisterNode{Node: successor, StartsEmpty: true, Stateless: true}

	return append(startScript(true),
		acquire(n1, 100, 0, 1),
		state.RegisterNode{Node: scriptNode(n4)}, // the node has a store
		join,                                     // the earlier incarnation has a lease
		expire(n1, scriptTerm-1, "n2", "n3"),
		expire(n1, scriptTerm, "n2", "n3"),
		state.RegisterNode{Node: scriptNode(n1), StartsEmpty: true, Stateless: true}, // the incarnation has expired
		join,
		expire(n2, scriptTerm, "n3"), // partitions 0 and 2 lose their last replica
		state.PlaceEmpty{Configurations: []partition.Configuration{
			scriptPartition(0, 4, secondLineage, n3),
			scriptPartition(1, 3, secondLineage, n3), // the partition has a replica
			scriptPartition(2, 4, firstLineage, n3),  // the lineage is not new
		}},
		state.EndOwners{Term: scriptTerm, Tokens: token(0, 100)},
		acquire(n3, 200, 0),
	)
}

// deletionsScript records deletion events, which no simulated schedule produces.
func deletionsScript() []state.Command {
	script := append(startScript(false), state.RecordDeletions{Node: "n1", Deletions: []partition.Deletion{
		{
			Caller:   "client/a",
			Address:  "10.0.0.1",
			Prefix:   []byte("a/\xff"),
			Keys:     5,
			Requests: 2,
			Failed:   1,
			Ago:      2 * time.Second,
			Took:     time.Second,
		},
	}})
	// Each command adds an event for each of two callers, so that the events exceed their limit in the end.
	for i := range state.MaxDeletionEvents/2 + 2 {
		script = append(script, state.RecordDeletions{Node: "n2", Deletions: []partition.Deletion{
			{Caller: "client/b", Command: "FLUSHDB", Requests: 1},
			{Caller: "client/c", Keys: int64(i), Requests: 1},
		}})
	}
	return script
}

// acceptedLogsScript lets two partitions continue from an unverified log, which gives each a new lineage and a
// partition.Switchpoint.
func acceptedLogsScript() []state.Command {
	return append(startScript(false), state.AcceptLogs{Logs: []state.AcceptedLog{
		{Partition: 2, Epoch: 1, Node: "n2", End: partition.LogEnd{Epoch: 1, Sequence: 5}},
		{Partition: 0, Epoch: 1, Node: "n1", End: partition.LogEnd{Epoch: 1, Sequence: 6}},
		{Partition: 1, Epoch: 9, Node: "n1"}, // the epoch is stale
		{Partition: 3, Epoch: 1, Node: "n1"}, // the node has no replica
	}})
}

// resignationScript lets the only in-sync replica of a partition resign, which leaves the partition without a primary.
// The replica's node then starts twice: first with an empty disk, and then with its original one.
func resignationScript() []state.Command {
	// This is the configuration after the resignation, which n1 reports when it returns with its disk.
	resigned := scriptPartition(0, 4, firstLineage, n1, n2)
	resigned.Eligible = resigned.Replicas
	resigned.Learners = resigned.Replicas
	resigned.Unavailable = resigned.Replicas[:1]
	resigned.Replicas = nil
	resigned.Primary = ""
	resigned.MinInSync = 2

	withoutDisk := scriptNode(n1)
	withoutDisk.Store = 201
	withoutDisk.IncarnationID++
	withDisk := scriptNode(n1)
	withDisk.IncarnationNumber++
	withDisk.IncarnationID += 2

	return append(startScript(false),
		state.ChangeSettings{Change: partition.SettingsChange{MinInSync: new(2)}},
		state.AdjustMinInSync{Partitions: []partition.ID{0}},
		state.ChangePartitions{
			Changes: []partition.Change{{
				Partition: 0,
				Epoch:     2,
				Proposer:  "n1",
				Primary:   "n1",
				Replicas:  resigned.Eligible[:1],
			}},
		},
		state.ChangePartitions{Changes: []partition.Change{{Partition: 0, Epoch: 3}}}, // no replica stays in sync
		state.RegisterNode{Node: withoutDisk},
		state.RegisterNode{
			Node:                withDisk,
			AcceptedIncarnation: partition.Incarnation{Number: 1, ID: 1000},
			Replicas: []partition.StoredReplica{
				{Partition: 0, Epoch: 4, Lineage: firstLineage, Configuration: &resigned},
			},
		},
	)
}

// machineScript repeats a registration with a machine, as a node does after an upgrade to cluster version 3.
func machineScript() []state.Command {
	script := startScript(false)
	for _, machine := range []string{"m1", "m2"} { // only the first one counts
		n := scriptNode(n1)
		n.Machine = machine
		script = append(script, state.RegisterNode{Node: n})
	}
	return script
}

// scheduleChangeScript creates a schedule from defaults, and changes single fields.
func scheduleChangeScript() []state.Command {
	script := dataNodeScript()
	defaults := partition.BackupSchedule{Every: 3600, KeepLast: 48}
	for _, change := range []partition.BackupScheduleChange{
		{KeepDaily: new(7), Defaults: defaults}, // the URL is missing
		{URL: new("/backups"), KeepLast: new(0), Defaults: defaults},
		{KeepWeekly: new(4), ChangesEvery: new(int64(10)), Defaults: defaults},
		{Every: new(int64(5))}, // the interval is below that of the changes
	} {
		script = append(script, state.ChangeSettings{Change: partition.SettingsChange{BackupChange: &change}})
	}
	return script
}

// replacedNodeScript raises the cluster version, although a replaced node does not know the new one.
func replacedNodeScript() []state.Command {
	const from = partition.LatestClusterVersion - 1
	script := startScript(false)
	create, _ := script[0].(state.CreateCluster) // every script begins with it
	create.ClusterVersion = from
	script[0] = create

	old := scriptNode(n4)
	old.HighestClusterVersion = from
	raise := state.SetClusterVersion{From: from, To: partition.LatestClusterVersion.Mark(), ByOperator: true, SkipsReplaced: true}
	return append(script,
		state.RecordCoordinators{Coordinators: []state.ProcessClusterVersion{{Name: "c1", Highest: partition.LatestClusterVersion}}},
		state.RegisterNode{Node: old},
		raise, // the node is still active
		state.SetMembership{Node: old.ID, Store: old.Store, IncarnationNumber: 1, Membership: partition.Replaced},
		raise,
	)
}

// continuousBackupScript passes the assignment of a continuous backup on, and then begins and ends two gaps.
func continuousBackupScript() []state.Command {
	schedule := &partition.BackupSchedule{URL: "/backups", Every: 3600, ChangesEvery: 10}
	script := append(dataNodeScript(), state.ChangeSettings{Change: partition.SettingsChange{Backup: schedule}})
	for _, r := range []partition.BackupReport{
		{Node: "n1", Changes: &partition.ChangesReport{Failure: "denied"}},
		{Node: "n2", Changes: &partition.ChangesReport{Chain: "a", Newest: 20}},
		{Node: "n1", Window: &partition.WindowReport{Chain: "a", From: 10}},
		{Node: "n2", Changes: &partition.ChangesReport{Chain: "b", Newest: 50}},
		{Node: "n1", Window: &partition.WindowReport{Chain: "b", From: 40}},
		{Node: "n1", Window: &partition.WindowReport{Chain: "b", LastGood: 45}},
		{Node: "n1", Window: &partition.WindowReport{Chain: "b", From: 40}},
	} {
		r.URL = schedule.URL
		script = append(script, state.RecordBackup{Report: r})
	}
	return script
}

// issuersScript makes the changes to the RBAC policy that cluster version 4 introduced.
func issuersScript() []state.Command {
	issuer := func(name, role string) access.Issuer {
		keys := []access.PublicKey{{ID: "first", JWK: "{}"}}
		return access.Issuer{Name: name, Audience: "hf", Role: role, Keys: keys, KeysURL: "https://keys", KeysCA: "ca"}
	}
	grants := []access.Grant{{Prefix: "u/$sub/", Verbs: access.Read}}
	limits := access.Limits{Requests: 1, WrittenBytes: 2}

	script := startScript(false)
	for _, change := range []access.Change{
		access.SetRole{Role: access.Role{Name: "web", Grants: grants, Limits: limits}},
		access.SetIssuer{Issuer: issuer("a", "web")},
		access.SetIssuer{Issuer: issuer("b", "web")},   // the role is taken
		access.SetIssuer{Issuer: issuer("b", "admin")}, // the role has a capability
		access.RefreshKeys{Issuer: issuer("a", "web"), Keys: []access.PublicKey{{ID: "second"}}},
		access.RefreshKeys{Issuer: issuer("a", "web"), Keys: []access.PublicKey{{ID: "stale"}}},
		access.DeleteRole{Name: "web"}, // the role is in use
		access.RevokeCertificate{Revocation: access.Revocation{Subject: "subject/web/a%2Fb", RevokedAt: 2}},

		access.SetRole{Role: access.Role{Name: "app"}},
		access.SetIssuer{Issuer: issuer("c", "app")},
		access.DeleteIssuer{Name: "c"},
		access.SetIssuer{Issuer: issuer("d", "app")},
		access.DeleteRole{Name: "app", Force: true},
	} {
		script = append(script, state.ChangeRBACPolicy{Change: change, Time: 3, SigningKey: access.SigningKey{1}})
	}
	return script
}

// scriptedLogs returns the logs of all scripts.
func scriptedLogs() (logs []raftLog, _ error) {
	scripts := [][]state.Command{
		ownersScript(), ephemeralScript(), deletionsScript(), acceptedLogsScript(),
		resignationScript(), machineScript(), continuousBackupScript(), issuersScript(),
		standbyScript(), forcedStandbyScript(), abortedStandbyScript(), recoveredStandbyScript(),
		scheduleChangeScript(), replacedNodeScript(),
	}
	for _, script := range scripts {
		l, err := scriptedLog(script)
		if err != nil {
			return nil, err
		}
		logs = append(logs, l)
	}
	return logs, nil
}

// scriptedLog encodes a script as a Raft log, and replays the log to record its hashes and its snapshot.
func scriptedLog(script []state.Command) (l raftLog, err error) {
	for i, c := range script {
		encoded, err := state.EncodeAt(partition.LatestClusterVersion, c)
		if err != nil {
			return l, err
		}
		l.Commands = append(l.Commands, simulation.RecordedCommand{
			Term:  scriptTerm,
			Index: uint64(i + 1),
			Time:  access.Time(1000 * (i + 1)),
			Entry: encoded,
		})
	}

	l.Hashes, l.Snapshot, err = l.replay()
	return l, err
}
