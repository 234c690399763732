// Package ownership implements the leases under which nodes own partitions exclusively. A Lessor runs on
// the leading coordinator, and a Holder on each node. Both are pure state machines: their callers pass in
// the time and send the messages. DESIGN.md explains why two nodes never own a partition at the same time.
//
// This package is not a supported API: it may change in any release.
package ownership
