//go:build !linux

package memlimit

// cgroupMemoryLimit returns 0: only Linux has cgroups.
func cgroupMemoryLimit(string) (int64, error) { return 0, nil }
