// Package cluster connects a server to a Holdfast cluster. [Join] makes the server a node
// of the cluster, [Follow] only follows the partition map. A server that stores its own
// partitions learns from a [Client] where they belong, and replicates its writes without
// losing any. The package never touches the server's data, and no
// lookup waits for the coordinators.
//
// DESIGN.md explains the replication. The directory example has a complete server. Package
// coordinatortest runs coordinators in tests.
package cluster
