//go:build !linux

package memlimit

// cgroupMemoryLimit returns noLimit, because only Linux has cgroups.
func cgroupMemoryLimit(string) (int64, error) { return noLimit, nil }
