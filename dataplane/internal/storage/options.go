package storage

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
	"github.com/holdfast-io/holdfast/partition"
)

// Options configure an Engine. A zero field means its default. Sizes are in bytes, rates in bytes per second.
type Options struct {
	// Dir is the node's data directory, which Open creates if necessary.
	Dir string
	// NodeID is the node's ID. Open rejects the directory of another node.
	NodeID partition.NodeID

	// MemtableSize limits the unflushed entries in memory. Flushes begin at half of the limit, and run
	// without a pause above it. With few replicas and little data the engine uses a lower limit. Default 256 MiB.
	MemtableSize int64
	// WALRetention limits the disk space of the retained logs. It also affects walLimit. Default 256 MiB.
	WALRetention int64
	// DiskReserve is the free disk space below which DiskFull returns true. Default 512 MiB.
	DiskReserve int64
	// DiskResume is the free disk space from which DiskFull returns false again. Default 5/4 of
	// DiskReserve.
	DiskResume int64
	// ScrubRate limits how fast stored data is read and verified. Default 2 MiB/s. A negative
	// rate disables the scrub.
	ScrubRate int64
	// ScrubRest is the pause between two passes of the scrub. Default: the time to read 1 GiB at ScrubRate.
	ScrubRest time.Duration
	// CompactRate limits how fast compactions write. Default 16 MiB/s. With a negative rate only
	// Compact starts compactions.
	CompactRate int64
	// MaintenanceRate limits what all snapshots and compactions read from the disk and write to it. Default 64 MiB/s.
	MaintenanceRate int64
	// MemoryLimit is the node's memory, including the page cache. Snapshots and compactions may use half of it to
	// preload files. Default and maximum: the machine's memory.
	MemoryLimit int64
	// QuarantineLimit limits the size of all quarantined files. The oldest are removed first.
	// Default 1 GiB.
	QuarantineLimit int64
	// IsFullyReplicated reports whether all replicas of a partition are in sync. Until they are, its quarantined files
	// may be the last copy, and are not removed. Default: always true.
	IsFullyReplicated func(partition.ID) bool
	// AddressSpace is divided among the cluster's partitions, for the memory maps of their files.
	// Addresses take no memory. Open halves the size until the system can map it. Default 16 TiB.
	AddressSpace int64

	// History keeps the entries that the replicas apply, for watches. Default: they are not kept.
	History *history.Log

	// FreeSpace returns the free bytes on the disk of a directory. Default: FreeSpace of this
	// package.
	FreeSpace func(dir string) (int64, error)
	// Logger receives log messages. Default: none are logged.
	Logger *slog.Logger
	// Registerer registers the metrics. Default: they are not exported.
	Registerer prometheus.Registerer

	// OnFailure is called once, when the WAL or a partition file could not be written or synced,
	// or the data directory was removed. The process must then exit and restart from disk.
	// OnFailure must not block or call the engine. Default: panic.
	OnFailure func(error)
	// OnCorruption is called for each operation that finds a partition's file corrupt. OnCorruption must
	// not block. Default: the operation only returns the error.
	OnCorruption func(partition.ID, error)

	// WALFiles is the file system of the WAL. Default: the operating system's. Tests
	// inject faults with faultfiles.Files.
	WALFiles wal.FileSystem

	// Only tests set the fields below.

	// syncPartitionsDir makes the names in partitions/ durable. Default: datadir.SyncDir.
	syncPartitionsDir func(dir string) error
	// flushWorkers is the maximum number of concurrent flushes. Default: see defaultFlushWorkers.
	flushWorkers int
	// flushStepBytes limits the pages that one transaction of a flush changes. Default: the workers share
	// MemtableSize/4, from 32 KiB to 32 MiB.
	flushStepBytes int64
	// segmentBytes is the size of a WAL segment. Default: walLimit/32, from 4 KiB to 32 MiB.
	segmentBytes int64
	// reserveFileBytes is the size of the reserve file. Default: the largest WAL segment, and 256 KiB
	// for the other files that a start writes.
	reserveFileBytes int64
}

const (
	defaultMemtableSize     = 256 << 20
	defaultWALRetention     = 256 << 20
	defaultDiskReserve      = 512 << 20
	defaultScrubRate        = 2 << 20
	defaultCompactRate      = 16 << 20
	defaultMaintenanceRate  = 64 << 20
	defaultQuarantineLimit  = 1 << 30
	defaultAddressSpace     = 16 << 40
	defaultReserveFileBytes = maxSegmentBytes + 256<<10

	// The transactions of all flushes together may dirty a quarter of MemtableSize, within these bounds. A flush that
	// has more to write continues in another transaction.
	minFlushStepBytes = 32 << 10
	maxFlushStepBytes = 32 << 20
	minWorkerMemory   = 4 << 20 // the least memory that justifies another flush worker
	minSegmentBytes   = 4 << 10
	maxSegmentBytes   = 32 << 20
)

// validate returns an error that lists everything that is wrong. The defaults must be set.
func (o *Options) validate() error {
	var errs []error
	if o.Dir == "" {
		errs = append(errs, errors.New("the data directory is not set"))
	}
	if o.NodeID == "" {
		errs = append(errs, errors.New("the node ID is not set"))
	}

	for _, limit := range []struct {
		name  string
		value int64
	}{
		{"memtable size", o.MemtableSize},
		{"WAL retention", o.WALRetention},
		{"size of the reserve file", o.reserveFileBytes},
		{"disk reserve", o.DiskReserve},
		{"maintenance rate", o.MaintenanceRate},
		{"quarantine limit", o.QuarantineLimit},
		{"address space", o.AddressSpace},
	} {
		if limit.value < 0 {
			errs = append(errs, fmt.Errorf("%s is %d bytes, must not be negative", limit.name, limit.value))
		}
	}
	if o.DiskResume < o.DiskReserve {
		errs = append(errs, fmt.Errorf("disk resume is %d bytes, must be at least the disk reserve, %d bytes",
			o.DiskResume, o.DiskReserve))
	}

	if len(errs) > 0 {
		return fmt.Errorf("storage options: %w", errors.Join(errs...))
	}
	return nil
}

// setDefaults fills in the fields that are not set.
func (o *Options) setDefaults() {
	o.setLimitDefaults()
	o.setTuningDefaults()
	o.setHookDefaults()
}

func (o *Options) setLimitDefaults() {
	o.MemtableSize = cmp.Or(o.MemtableSize, defaultMemtableSize)
	o.AddressSpace = cmp.Or(o.AddressSpace, defaultAddressSpace)
	if machine := disk.MachineMemory(); o.MemoryLimit <= 0 || o.MemoryLimit > machine {
		o.MemoryLimit = machine
	}

	o.WALRetention = cmp.Or(o.WALRetention, defaultWALRetention)
	o.DiskReserve = cmp.Or(o.DiskReserve, defaultDiskReserve)
	o.DiskResume = cmp.Or(o.DiskResume, o.DiskReserve+o.DiskReserve/4)
	o.QuarantineLimit = cmp.Or(o.QuarantineLimit, defaultQuarantineLimit)
	o.reserveFileBytes = cmp.Or(o.reserveFileBytes, defaultReserveFileBytes)

	o.ScrubRate = cmp.Or(o.ScrubRate, defaultScrubRate)
	o.CompactRate = cmp.Or(o.CompactRate, defaultCompactRate)
	o.MaintenanceRate = cmp.Or(o.MaintenanceRate, defaultMaintenanceRate)
}

// setTuningDefaults derives the sizes of segments and flushes from MemtableSize and WALRetention, which must be set.
func (o *Options) setTuningDefaults() {
	if o.segmentBytes == 0 {
		o.segmentBytes = min(max(o.walLimit()/32, minSegmentBytes), maxSegmentBytes)
	}
	stepMemory := min(max(o.MemtableSize/4, minFlushStepBytes), maxFlushStepBytes)
	if o.flushWorkers == 0 {
		o.flushWorkers = defaultFlushWorkers(runtime.GOMAXPROCS(0), stepMemory)
	}
	if o.flushStepBytes == 0 {
		o.flushStepBytes = stepMemory / int64(o.flushWorkers)
	}
}

// defaultFlushWorkers returns one worker for each two CPUs. The workers share the memory for steps, which are the
// transactions of a flush. Because each step costs two syncs, little memory means fewer workers, not smaller steps.
func defaultFlushWorkers(cpus int, stepMemory int64) int {
	return max(1, min(cpus/2, int(stepMemory/minWorkerMemory)))
}

func (o *Options) setHookDefaults() {
	if o.FreeSpace == nil {
		o.FreeSpace = FreeSpace
	}
	if o.WALFiles == nil {
		o.WALFiles = wal.OS{}
	}
	if o.syncPartitionsDir == nil {
		o.syncPartitionsDir = datadir.SyncDir
	}

	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.OnFailure == nil {
		o.OnFailure = func(err error) { panic(err) }
	}
	if o.IsFullyReplicated == nil {
		o.IsFullyReplicated = func(partition.ID) bool { return true }
	}
	if o.OnCorruption == nil {
		o.OnCorruption = func(partition.ID, error) {}
	}
}

// filterMemory returns the size of the engine's FilterMemory, in bytes.
func (o *Options) filterMemory() int64 {
	const minFilterMemory = 16 << 20 // this suffices for the idempotency records of 15,000 writes a second
	return max(o.MemtableSize/2, minFilterMemory)
}

// pageMemory returns the size of the engine's PageMemory: enough for one step of each worker, and as much again for
// other flushes, snapshots and compactions.
func (o *Options) pageMemory() int64 {
	return 2 * max(int64(o.flushWorkers)*o.flushStepBytes, minWorkerMemory)
}

func (o *Options) walOptions(salt uint64) wal.Options {
	return wal.Options{
		Dir:         filepath.Join(o.Dir, "wal"),
		Salt:        salt,
		SegmentSize: o.segmentBytes,
		FS:          o.WALFiles,
		Logger:      o.Logger,
	}
}

// walLimit returns the size of the WAL, in bytes, at which flushes run without a pause. A start replays the whole WAL,
// so a large WALRetention does not let it outgrow the memtables.
func (o *Options) walLimit() int64 {
	const quickToReplay = 16 << 20
	return min(o.WALRetention, max(o.MemtableSize, quickToReplay))
}
