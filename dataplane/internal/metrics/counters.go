package metrics

import "github.com/prometheus/client_golang/prometheus"

// Counters holds the counters of a data node. NewCounters looks up those with fixed labels once.
type Counters struct {
	MessagesSent     []prometheus.Counter // the index is a replica.MessageKind; nil for kinds that do not exist
	MessagesReceived []prometheus.Counter
	MessagesDropped  prometheus.Counter
	FramesSent       prometheus.Counter
	FramesUnsent     prometheus.Counter
	EntriesRejected  prometheus.Counter
	Records          prometheus.Counter
	ExecutorSteps    prometheus.Counter

	Reads               [readCount]prometheus.Counter      // the reads of this node's clients
	OperationsRejected  [rejectionCount]prometheus.Counter // the index is a Rejection
	OperationsForwarded prometheus.Counter                 // the operations that other nodes forwarded to this one

	ColdQueueLength  prometheus.Gauge
	ColdQueueSeconds prometheus.Histogram

	Takeovers           prometheus.Counter
	LearnersPaused      prometheus.Counter
	RetainedEntriesRead prometheus.Counter
	ReplicasDeleted     prometheus.Counter
	ReplicasCorrupted   prometheus.Counter // the replicas that were quarantined
	HashesEqual         prometheus.Counter
	HashesDiffer        prometheus.Counter
	Holds               prometheus.Histogram // how long backups have held primaries, in seconds
	ListHolds           prometheus.Histogram
	snapshots           *prometheus.CounterVec // the labels are direction and outcome

	CoordinatorConnected *prometheus.GaugeVec // the label is the coordinator's address
}

// Rejection is the reason why an operation was rejected for backpressure.
type Rejection int

// These are the causes of a rejection, in the order of rejectionNames.
const (
	RejectedByInbox     Rejection = iota // an executor's inbox was full
	RejectedByLink                       // too many bytes waited for another node
	RejectedByMemory                     // a node that must log the write had too little memory
	RejectedByDisk                       // a node that must log the write had too little disk space
	RejectedByColdQueue                  // too many requests waited for the disk
	rejectionCount
)

var rejectionNames = [rejectionCount]string{"inbox", "link", "memory", "disk", "cold"}

// Read records whether a node served a linearizable read from its own replica, or why not.
type Read int

// These are the routes of a read, in the order of readNames.
const (
	ReadForwarded Read = iota // sent to the primary: this node has neither a lease nor a read grant
	ReadDirty                 // sent to the primary: the key has an unapplied entry (R1)
	ReadTTL                   // sent to the primary, which decides whether the value has expired
	ReadCold                  // sent to the primary, which may be this node: the key is not in the page cache
	ReadLocal                 // served by this node
	readCount
)

var readNames = [readCount]string{"forwarded", "dirty", "ttl", "cold", "local"}

// NewCounters registers the counters of a data node. messageKinds lists the names of the replication
// messages, by kind.
func NewCounters(r *Registry, messageKinds []string) *Counters {
	c := &Counters{
		MessagesDropped: r.Counter("replication_messages_dropped_total",
			"Replication messages dropped because an executor's inbox was full."),
		ExecutorSteps: r.Counter("executor_steps_total", "Batches of inputs that the executors have handled."),
		FramesSent: r.Counter("replication_frames_total",
			"Frames of replication messages sent to other nodes."),
		FramesUnsent: r.Counter("replication_frames_unsent_total",
			"Frames of replication messages lost because there was no connection, or too many bytes waited for it."),
		EntriesRejected: r.Counter("replication_entries_rejected_total",
			"Replication messages rejected because their entries had a gap or were out of order. "+
				"None of the entries was written."),
		Records: r.Counter("replication_records_total",
			"Records written to the WAL: entries and adopted epochs."),
		OperationsForwarded: r.Counter("operations_forwarded_in_total",
			"Operations that other nodes forwarded to this one."),

		Takeovers: r.Counter("takeovers_total", "Partitions that this node began to serve as primary."),
		LearnersPaused: r.Counter("learners_paused_total",
			"How often a learner was paused because it was slower than the writes."),
		RetainedEntriesRead: r.Counter("retained_entries_read_total",
			"Entries read from the retained log for returning replicas."),
		ReplicasDeleted: r.Counter("replicas_deleted_total",
			"Replicas deleted because their partition moved to another node."),
		ReplicasCorrupted: r.Counter("replicas_quarantined_total",
			"Corrupt replicas that were quarantined, to be copied from another node."),
		Holds: r.Histogram("hold_seconds",
			"How long backups have stopped the commits of primaries. Each primary counts.",
			[]float64{0.002, 0.01, 0.05, 0.1, 0.25}),
		ListHolds: r.Histogram("list_hold_seconds",
			"How long this node has paused the writes to listed keys, so that lists and counts get a snapshot.",
			[]float64{0.002, 0.01, 0.05, 0.25, 1}),

		ColdQueueLength: r.Gauge("cold_queue_length",
			"Requests that need the disk, and wait because --max-cold-reads others read from it."),
		ColdQueueSeconds: r.Histogram("cold_queue_seconds",
			"Time for which a request that needs the disk waited in the queue.",
			prometheus.ExponentialBuckets(0.001, 4, 8)),
		snapshots: r.CounterVec("snapshots_total",
			"Snapshots of partitions, by direction (in, out) and outcome.", "direction", "outcome"),
		CoordinatorConnected: r.GaugeVec("coordinator_connected",
			"1 if this node is connected to the coordinator at that address, otherwise 0.", "addr"),
	}
	c.registerMessages(r, messageKinds)
	c.registerOutcomes(r)
	return c
}

// registerMessages registers the counters of replication messages.
func (c *Counters) registerMessages(r *Registry, messageKinds []string) {
	messages := r.CounterVec("replication_messages_total",
		"Replication messages, by direction (in, out) and kind.", "direction", "kind")
	c.MessagesSent = make([]prometheus.Counter, len(messageKinds))
	c.MessagesReceived = make([]prometheus.Counter, len(messageKinds))
	for kind, name := range messageKinds {
		if name != "" {
			c.MessagesSent[kind] = messages.WithLabelValues("out", name)
			c.MessagesReceived[kind] = messages.WithLabelValues("in", name)
		}
	}
}

// registerOutcomes registers the counters of reads, rejections and hash checks, with each value of their labels.
func (c *Counters) registerOutcomes(r *Registry) {
	routes := r.CounterVec("reads_total",
		"Linearizable reads of this node's clients. Route local: served by this node's replica. "+
			"Others were sent to the primary, because "+
			"the key has an unapplied write (dirty), the value has a TTL (ttl), "+
			"the key is not in the page cache (cold), "+
			"or this node has neither a lease nor a read grant (forwarded).", "route")
	for read, name := range readNames {
		c.Reads[read] = routes.WithLabelValues(name)
	}

	rejected := r.CounterVec("operations_rejected_total",
		"Operations rejected for backpressure, by cause: an executor's inbox is full (inbox), "+
			"too many bytes wait for another node (link), "+
			"too many requests wait for the disk (cold), "+
			"or a node that must log the write has too little memory or disk space (memory, disk).", "cause")
	for cause, name := range rejectionNames {
		c.OperationsRejected[cause] = rejected.WithLabelValues(name)
	}

	checks := r.CounterVec("hash_checks_total",
		"Comparisons of the hashes of a partition's replicas, by result.", "result")
	c.HashesEqual = checks.WithLabelValues("equal")
	c.HashesDiffer = checks.WithLabelValues("different")
}

// CountSnapshot counts a snapshot by its direction and outcome.
func (c *Counters) CountSnapshot(direction, outcome string) {
	c.snapshots.WithLabelValues(direction, outcome).Inc()
}
