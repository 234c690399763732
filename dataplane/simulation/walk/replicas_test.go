package walk

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	maxPartitions    = 3
	keysPerPartition = 2
)

// replicaSet is a partition: its replicas, and what it has committed.
type replicaSet struct {
	w       *walk
	id      partition.ID
	keys    [][]byte
	members []*member // the order is that of the nodes

	committed     []*entry.Entry
	unfinished    entry.Unfinished               // the locks and commit records of the committed log
	abortedAt     map[entry.TransactionID]uint64 // the committed entries when a Resolve of the try first got "aborted"
	servedEpoch   partition.Epoch                // the highest epoch in which a primary has served
	mayLoseWrites bool                           // a disk has lost entries without a sign of damage
	reads, writes int                            // the successful operations on single keys
}

// member is a node's replica of one partition.
type member struct {
	*node
	set  *replicaSet
	disk disk

	// A crash clears these fields.
	state *appliedState
	view  *replica.View
}

func (m *member) String() string { return fmt.Sprintf("%s/%d", m.node, m.set.id) }

func (w *walk) addReplicaSet(id partition.ID, partitions int) {
	s := &replicaSet{w: w, id: id, abortedAt: map[entry.TransactionID]uint64{}}
	for letter := byte('a'); len(s.keys) < keysPerPartition; letter++ {
		if key := []byte{letter}; partition.Of(key, partitions) == id {
			s.keys = append(s.keys, key)
		}
	}
	for _, n := range w.nodes {
		m := &member{node: n, set: s}
		n.members = append(n.members, m)
		s.members = append(s.members, m)
	}
	w.sets = append(w.sets, s)
	w.keys = append(w.keys, s.keys...)
}

func (s *replicaSet) member(id partition.NodeID) *member { return s.w.node(id).members[s.id] }

// configuration returns the partition's configuration in the coordinators' map.
func (s *replicaSet) configuration() *partition.Configuration {
	return &s.w.machine.Map().Partitions[s.id]
}

// hasCompleteCopy reports whether an in-sync or eligible replica meets a condition.
func (s *replicaSet) hasCompleteCopy(condition func(*member) bool) bool {
	return slices.ContainsFunc(s.configuration().Complete(), func(r partition.Replica) bool { return condition(s.member(r.Node)) })
}

// at returns the position and the logged time of the state after that many committed entries.
func (s *replicaSet) at(sequence uint64) (entry.Position, entry.LoggedTime) {
	if sequence == 0 {
		return entry.Position{}, 0
	}
	return s.committed[sequence-1].Position, s.committed[sequence-1].LoggedAt
}

// commit adds an entry to the committed log, and to the reference store.
func (s *replicaSet) commit(e *entry.Entry) error {
	err := s.checkStep(e)
	s.committed = append(s.committed, e)
	s.unfinished.Apply(e)
	if err != nil {
		return err
	}
	return s.w.reference.commit(e)
}

// description formats an entry only if the trace needs it.
type description struct{ *entry.Entry }

var stepNames = map[entry.Kind]string{entry.Prepare: "Prepare", entry.Decide: "Decide", entry.Finish: "Finish", entry.Forget: "Forget"}

func (d description) String() (text string) {
	if step := d.Step(); step != nil {
		text = fmt.Sprintf(", %s of try %d", stepNames[d.Kind], step.ID.Counter)
	}
	for i := range d.WriteCount() {
		text += fmt.Sprintf(", %s=%q", d.Write(i).Key, d.Write(i).Value)
	}
	return text
}
