package memlimit

import "github.com/prometheus/procfs"

// machineMemory returns the size of the machine's memory in bytes, or noLimit if /proc does not reveal it.
func machineMemory() int64 {
	system, err := procfs.NewDefaultFS()
	if err != nil {
		return noLimit
	}
	info, err := system.Meminfo()
	if err != nil || info.MemTotalBytes == nil {
		return noLimit
	}
	return int64(*info.MemTotalBytes)
}
