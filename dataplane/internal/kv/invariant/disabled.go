//go:build noassertions

package invariant

// Enabled is false in builds with planted bugs. Those builds test whether the simulator and the chaos tests notice a
// bug by themselves, which an earlier panic would hide.
const Enabled = false
