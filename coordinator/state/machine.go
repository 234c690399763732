package state

import (
	"sync/atomic"

	"github.com/holdfast-io/holdfast/partition"
)

// Machine is the replicated state. Any goroutine may call Map. Only the goroutine that
// applies the Raft log may call the other methods.
type Machine struct {
	current     atomic.Pointer[partition.Map]
	bookkeeping bookkeeping
}

// New returns a machine without a cluster.
func New() *Machine {
	m := &Machine{}
	m.current.Store(&partition.Map{})
	return m
}

// Map returns the current map. It is immutable: each change stores a new one.
func (m *Machine) Map() *partition.Map { return m.current.Load() }

// Override is an operator's recovery of a partition. Overrides are never forgotten.
type Override struct {
	Index     uint64                  `json:"index"`  // of the Raft entry
	Unsafe    bool                    `json:"unsafe"` // acknowledged writes may be lost
	Partition partition.ID            `json:"partition"`
	Replica   partition.Replica       `json:"replica"` // the new primary
	Epoch     partition.Epoch         `json:"epoch"`   // the first one with that primary
	Lineage   uint32                  `json:"lineage"` // after the recovery
	Before    partition.Configuration `json:"before"`  // the configuration that was replaced
}

// Overrides returns all overrides, oldest first. The list is immutable.
func (m *Machine) Overrides() []Override { return m.bookkeeping.Overrides }

// RemovedStores returns the stores that were removed from the cluster, oldest first. The
// list is immutable.
func (m *Machine) RemovedStores() []partition.Replica { return m.bookkeeping.RemovedStores }

// UnsettledIncarnations returns the incarnations that wait for an operator, sorted by node
// and store. The list is immutable.
func (m *Machine) UnsettledIncarnations() []UnsettledIncarnation { return m.bookkeeping.Unsettled }
