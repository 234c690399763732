//go:build !(linux || darwin) || 386 || arm || mips || mipsle

package disk

// Storage maps files of several GiB into memory and uses flock, so it needs a 64-bit Linux or
// macOS. This line makes other builds fail. Clients do not import the package.
var _ = data_nodes_need_64_bit_Linux_or_macOS //nolint:revive // the name is the compiler's error message
