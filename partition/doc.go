// Package partition holds the partition map and everything that is computed from
// the map alone: hashing, lookups, placement, rebalancing plans, diffs and
// validation. Every other package uses it. A map is immutable once it is shared.
// The package does no I/O and reads neither a clock nor a random source.
//
// The coordinators store and send these types with their fields in order. Add new fields at the end.
package partition
