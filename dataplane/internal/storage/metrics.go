package storage

import (
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
)

// storageMetrics are the engine's counters and histograms. Sizes are in bytes, and times in seconds.
type storageMetrics struct {
	registry *metrics.Registry

	commits       prometheus.Counter
	commitRecords prometheus.Histogram
	writtenBytes  prometheus.Counter
	commitSeconds prometheus.Histogram
	walBytes      prometheus.Gauge

	flushes                   prometheus.Counter
	flushSeconds              prometheus.Histogram
	flushedKeys, flushedBytes prometheus.Counter

	scrubBytes, scrubErrors, scrubPasses       prometheus.Counter
	scrubPassSeconds, scrubProgress, lastScrub prometheus.Gauge

	compactions, compactedBytes prometheus.Counter

	coldReads       [len(partitionfile.ReaderNames)]prometheus.Counter
	coldReadSeconds prometheus.Histogram
}

func newMetrics(to prometheus.Registerer) *storageMetrics {
	r := metrics.NewRegistry(to)
	seconds := prometheus.ExponentialBuckets(0.0001, 2, 16) // 0.1 ms to 3.3 s
	records := prometheus.ExponentialBuckets(1, 2, 14)
	m := &storageMetrics{
		registry:      r,
		commits:       r.Counter("storage_wal_commits_total", "Group commits of the WAL."),
		commitRecords: r.Histogram("storage_wal_commit_records", "Records in one group commit.", records),
		writtenBytes:  r.Counter("storage_wal_written_bytes_total", "Bytes written to the WAL."),
		commitSeconds: r.Histogram("storage_wal_commit_seconds",
			"Duration of one group commit: write and fsync.", seconds),
		walBytes: r.Gauge("storage_wal_bytes", "Size of the WAL, as of the last group commit."),

		flushes:      r.Counter("storage_flushes_total", "Memtables flushed to partition files."),
		flushSeconds: r.Histogram("storage_flush_seconds", "Duration of one flush: write and fsync.", seconds),
		flushedBytes: r.Counter("storage_flushed_bytes_total", "Bytes written to partition files by flushes."),
		flushedKeys:  r.Counter("storage_flushed_keys_total", "Keys written to partition files by flushes."),

		scrubBytes: r.Counter("storage_scrubbed_bytes_total",
			"Bytes of partition files and WAL that the scrub read."),
		scrubErrors:      r.Counter("storage_scrub_errors_total", "Corrupt files that the scrub found."),
		scrubPasses:      r.Counter("storage_scrub_passes_total", "Finished scrub passes over all stored data."),
		scrubPassSeconds: r.Gauge("storage_scrub_pass_seconds", "Duration of the last scrub pass."),
		scrubProgress:    r.Gauge("storage_scrub_progress", "Progress of the current scrub pass, from 0 to 1."),
		lastScrub: r.Gauge("storage_scrub_last_pass_timestamp_seconds",
			"Unix time at which the last scrub pass ended; 0 before the first."),

		compactions:    r.Counter("storage_compactions_total", "Compactions of partition files."),
		compactedBytes: r.Counter("storage_compacted_bytes_total", "Disk space that compactions freed, in bytes."),
		coldReadSeconds: r.Histogram("storage_cold_read_seconds",
			"Time for which one read of a partition file waited for the disk.", seconds),
	}

	coldReads := r.CounterVec("storage_cold_reads_total",
		"Reads of partition files that waited for the disk, by reader.", "reader")
	for reader, name := range partitionfile.ReaderNames {
		m.coldReads[reader] = coldReads.WithLabelValues(name)
	}
	return m
}

func (m *storageMetrics) observeDiskWait(reader Reader, took time.Duration) {
	m.coldReads[reader].Inc()
	m.coldReadSeconds.Observe(took.Seconds())
}

// register exports the gauges that read the engine's state. The engine must be loaded.
func (m *storageMetrics) register(e *Engine) error {
	m.registerDataGauges(e)
	m.registerBacklogGauges(e)
	m.registerDiskGauges(e)

	if err := m.registry.Err(); err != nil {
		m.registry.Close()
		return fmt.Errorf("storage metrics: %w", err)
	}
	return nil
}

func (m *storageMetrics) gauge(name, help string, read func() float64) {
	m.registry.GaugeFunc("storage_"+name, help, read)
}

// registerDataGauges exports the size of the stored data.
func (m *storageMetrics) registerDataGauges(e *Engine) {
	m.gauge("keys", "Keys in this node's replicas, including those in memtables.",
		func() float64 { return float64(e.dataStats().Keys) })
	m.gauge("data_bytes", "Size of the keys and values in this node's replicas; an estimate until their flush.",
		func() float64 { return float64(e.dataStats().Bytes) })
	m.gauge("largest_collection_bytes",
		"Size of the largest Redis collection in this node's replicas; "+
			"0 unless one exceeds half of the limit of 1 MiB.",
		e.largestCollectionBytes)
}

// registerBacklogGauges exports how far the flushes and the WAL are behind.
func (m *storageMetrics) registerBacklogGauges(e *Engine) {
	m.gauge("memtable_bytes", "Size of all memtables: applied entries that are in no partition file.",
		func() float64 { return float64(e.memtableBytes.Load()) })
	m.gauge("unflushed_bytes", "Memory of log entries that are in no partition file, applied or not.",
		func() float64 { return float64(e.retention.unflushedBytes.Load()) })
	m.gauge("flush_backlog",
		"How far flushes are behind. "+
			"Above 0 writes are slowed, from 0.5 large values are rejected, and from 1 all writes.",
		e.FlushBacklog)

	m.gauge("wal_queue_seconds", "Age of the oldest append that is not synced.",
		func() float64 { return e.WALQueueAge().Seconds() })
	m.gauge("wal_stall_seconds",
		"Duration of the running group commit, or the age of the oldest append minus 3 s if that is more.",
		func() float64 { return e.WALStall().Seconds() })
}

// registerDiskGauges exports the use of disk space.
func (m *storageMetrics) registerDiskGauges(e *Engine) {
	m.gauge("reclaimable_bytes", "Estimate of the disk space that compactions would free.",
		func() float64 { return float64(e.compactor.reclaimable.Load()) })
	m.gauge("quarantine_bytes", "Size of the quarantined files of corrupt replicas.", func() float64 {
		files, _ := e.QuarantinedFiles() // Open has logged a directory that cannot be read
		return float64(totalBytes(files))
	})
	m.gauge("disk_free_bytes", "Free space on the disk of the data directory.",
		func() float64 { return float64(e.disk.free.Load()) })
	m.gauge("disk_size_bytes", "Size of the disk of the data directory, without free space that only root may use.",
		func() float64 { return float64(e.DiskSize()) })
	m.gauge("disk_own_bytes", "Disk space that this node takes: partition files, WAL, quarantine and reserve file.",
		func() float64 { return float64(e.DiskUsage().OwnBytes) })
	m.gauge("retained_bytes", "Disk space of the log that is retained for missing replicas. It counts as free space.",
		func() float64 { return float64(e.shared.retained.Bytes()) })
	m.gauge("disk_reserve_bytes", "Free space below which the disk counts as full.",
		func() float64 { return float64(e.options.DiskReserve) })
	m.gauge("disk_full", "1 while the disk counts as full, so that PUTs are rejected.", func() float64 {
		if e.DiskFull() {
			return 1
		}
		return 0
	})
}

func (m *storageMetrics) observeFlush(keys int, took time.Duration) {
	m.flushes.Inc()
	m.flushedKeys.Add(float64(keys))
	m.flushSeconds.Observe(took.Seconds())
}

func (m *storageMetrics) scrubPassDone(took time.Duration, at time.Time) {
	m.scrubPasses.Inc()
	m.scrubPassSeconds.Set(took.Seconds())
	m.scrubProgress.Set(1)
	m.lastScrub.Set(float64(at.UnixMilli()) / 1000)
}

// scrubProgressed counts bytes that were read. The current pass has read passBytes of about
// total.
func (m *storageMetrics) scrubProgressed(bytes, passBytes, total int64) {
	m.scrubBytes.Add(float64(bytes))
	m.scrubProgress.Set(min(1, float64(passBytes)/float64(max(1, total))))
}
