package state

import (
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func deletionBy(caller string) RecordDeletions {
	return RecordDeletions{Node: "n1", Deletions: []partition.Deletion{{Caller: caller, Prefix: []byte("users/"), Keys: 5, Requests: 1}}}
}

func TestDeletionsNeedClusterVersion3(t *testing.T) {
	t.Parallel()
	threeReplicas(t, 3).mustReject(deletionBy("a"), ErrInvalid)
}

func TestFrequentDeletionsDisplaceOnlyTheirOwnEvents(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, m: New()}
	c.mustApply(CreateCluster{
		ClusterID:      "c",
		Application:    "holdfast",
		Settings:       partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1},
		ClusterVersion: partition.ClusterVersion3,
	})

	c.mustApply(deletionBy("client/operator"))
	for range MaxEvents {
		c.mustApply(deletionBy("client/cache"))
	}
	events := c.m.Events()
	if len(events) != 1+MaxDeletionEvents {
		t.Fatalf("got %d events, want %d", len(events), 1+MaxDeletionEvents)
	}
	if events[0].Kind != "setting" {
		t.Errorf("got a first event of the kind %q, want setting, for the creation", events[0].Kind)
	}
	if events[1].Subject != "client/operator" {
		t.Errorf("got a second event about %q, want the deletion by client/operator", events[1].Subject)
	}

	restored, err := Restore(c.m.Snapshot())
	if err != nil || !slices.ContainsFunc(restored.Events(), func(e Event) bool { return string(e.Prefix) == "users/" }) {
		t.Errorf("the snapshot lacks the prefix (%v)", err)
	}
}
