// Package replica implements the replication protocol of partitions: primary-backup replication
// after PacificA (Lin et al., 2008), with leases for reads. It is a deterministic state machine.
// Each shard of a node has one Shard, which the node's executor calls with messages, operations,
// completed disk writes, maps and clock readings. One goroutine makes all calls to a group. The
// package has no goroutine, clock, socket, file or random source. The simulator runs the same code.
//
// DESIGN.md explains the protocol. RULES.md has the rules that comments name (W1, C2, T3, ...).
package replica
