// Package cluster makes a server a node of a Holdfast cluster. The server passes a [Storage] to [Join]. The [Client]
// then forwards, replicates and moves its keys, and loses no acknowledged write. Lookups and hooks say where each
// partition is, and never wait for the coordinators. [Follow] only follows the partition map.
//
// docs/use/library.md has a complete server, and DESIGN.md explains the replication. Package coordinatortest runs
// coordinators in tests, and checks a Storage.
package cluster
