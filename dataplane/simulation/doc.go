// Package simulation runs whole clusters of the product's state machines in virtual time,
// injects faults, and checks every guarantee after each step. A seed decides the whole
// schedule, so any failure can be replayed.
//
// Its own tests and scripts/simulate call the package. It uses models of disks, clocks and networks,
// never real ones. See DESIGN.md.
//
// This package is not a supported API: it may change in any release.
package simulation
