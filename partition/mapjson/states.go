package mapjson

// NodeState is the state of a node, as the reporting server sees it.
type NodeState string

// These are the states of a node.
const (
	NodeLive        NodeState = "live"        // it works
	NodeSuspected   NodeState = "suspected"   // the coordinators believe that it has failed
	NodeLeaving     NodeState = "leaving"     // it is shutting down
	NodeUnknown     NodeState = "unknown"     // a new leader or a restarted coordinator awaits its first heartbeat
	NodeUnreachable NodeState = "unreachable" // the reporting server cannot connect to it
)

// CoordinatorState is the state of a coordinator, as the reporting server sees it.
type CoordinatorState string

// These are the states of a coordinator.
const (
	CoordinatorLeader      CoordinatorState = "leader"
	CoordinatorFollower    CoordinatorState = "follower"
	CoordinatorLagging     CoordinatorState = "lagging"     // it is seconds behind the leader
	CoordinatorJoining     CoordinatorState = "joining"     // it is being added, and has no vote yet
	CoordinatorEmpty       CoordinatorState = "empty"       // it runs with an empty data directory
	CoordinatorUnreachable CoordinatorState = "unreachable" // the reporting server cannot connect to it
)

// Role is the part that a node has in a request, as the headers of the response state it.
type Role string

// These are the roles of a node.
const (
	RolePrimary Role = "primary"
	RoleReplica Role = "replica" // a secondary
	RoleNone    Role = "none"    // it has no replica of the key's partition
	RoleDriver  Role = "driver"  // it commits a transaction across partitions
)
