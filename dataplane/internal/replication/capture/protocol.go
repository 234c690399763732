package capture

import (
	"errors"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/hold"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
)

// MaxRequestBytes limits the request of a Call. A poll of all partitions fits.
const MaxRequestBytes = 2 << 20

var errMalformed = errors.New("malformed")

// kind identifies what a request asks for.
type kind uint8

const (
	kindLayout      kind = iota + 1 // the replicas of all partitions
	kindPiece                       // the next piece of a snapshot
	kindRelease                     // the end of a snapshot that is no longer wanted
	kindPoll                        // the entries of many partitions
	kindPointInTime                 // one attempt to find a point in time
	kindHold                        // within such an attempt, a node's primaries are to pause or resume their commits

	// The following kinds serve lists, and require cluster version 6.

	kindListCut   // a point in time for some keys, which the lists that wait at the same node share
	kindRangeHold // within an attempt to find one, a node's primaries are to pause or resume the writes of a scope
)

// holdsWrites reports whether the request makes primaries hold or resume their writes.
func (k kind) holdsWrites() bool { return k == kindHold || k == kindListCut || k == kindRangeHold }

// timeout returns how long a node waits for another node. The first piece of a snapshot needs a flush.
func (k kind) timeout() time.Duration {
	if k == kindPiece {
		return 20 * time.Second
	}
	return 3 * time.Second
}

// request is a request to a node. The kind determines which fields are set.
type request struct {
	kind    kind
	cluster string                   // the cluster ID that the caller expects; empty in its first request
	to      partition.NodeID         // the target node, or empty for the node that receives the request
	highest partition.ClusterVersion // the highest cluster version that the caller supports

	acceptsIsolated bool           // even a node that reaches no other node may serve the request
	skipped         []partition.ID // kindPointInTime: the partitions that are not held, sorted

	// These fields are for kindPiece and kindRelease.
	session   uint64 // the caller's random number for the snapshot
	partition partition.ID
	index     uint64 // the pieces of a snapshot count from 0
	maxBytes  int    // the piece ends with the chunk that reaches this size

	poll     []byte   // kindPoll: an encoded watch.Poll
	sessions []uint64 // kindPoll: the snapshots that the caller still wants

	// hold is for kindHold and kindRangeHold. kindListCut uses its partitions, and the keys of its scope.
	hold hold.Request
}

// encode returns the request, which begins with the cluster version of its format. The reply uses the same one.
func (q *request) encode() []byte {
	header := partition.AppendClusterVersion([]byte{wire.CaptureRequest}, partition.FirstClusterVersion)
	w := codec.Walker{Out: header}
	q.walk(&w)
	return w.Out
}

// decodeRequest returns a request that shares memory with b.
func decodeRequest(b []byte) (*request, error) {
	if !wire.IsCapture(b) {
		return nil, errors.New("this is not a backup request; use holdfast backup create")
	}
	_, body, err := partition.ReadClusterVersion(b[1:]) // b[0] is wire.CaptureRequest
	if err != nil {
		return nil, err
	}

	var w codec.Walker
	w.Decode("request of a backup", errMalformed, body)
	q := new(request)
	q.walk(&w)
	return q, w.End()
}

// walk encodes or decodes the request, depending on the direction of w.
func (q *request) walk(w *codec.Walker) {
	codec.Uint(w, &q.kind, "kind")
	codec.String(w, &q.cluster, "cluster")
	codec.String(w, &q.to, "node")
	codec.Uint(w, &q.highest, "highest cluster version")
	codec.Bool(w, &q.acceptsIsolated, "accepts isolated")

	switch q.kind {
	case kindLayout: // the request has no further fields
	case kindPointInTime:
		for id := range codec.List(w, &q.skipped, "skipped") {
			codec.Uint(w, id, "partition")
		}
	case kindPiece, kindRelease:
		codec.Fixed64(w, &q.session, "session")
		codec.Uint(w, &q.partition, "partition")
		codec.Uint(w, &q.index, "index")
		codec.Size(w, &q.maxBytes, "max bytes")
	case kindPoll:
		codec.Bytes(w, &q.poll, "poll")
		for id := range codec.List(w, &q.sessions, "sessions") {
			codec.Fixed64(w, id, "session")
		}
	case kindHold, kindRangeHold, kindListCut:
		codec.Fixed64(w, &q.hold.ID, "hold")
		codec.Bool(w, &q.hold.IsResume, "is resume")
		for id := range codec.List(w, &q.hold.Partitions, "partitions") {
			codec.Uint(w, id, "partition")
		}
		if q.kind != kindHold {
			walkScope(w, &q.hold.Scope)
		}
	default:
		w.Check(false, "kind")
	}
}

func walkScope(w *codec.Walker, scope **replica.HoldScope) {
	if w.IsDecoding {
		*scope = new(replica.HoldScope)
	}
	(*scope).Keys.Walk(w)
	for id := range codec.List(w, &(*scope).Decides, "transactions") {
		id.Walk(w)
	}
}

// reply is the reply to any request.
type reply struct {
	failure string       // why the request failed, or empty on success
	layout  layout       // kindLayout
	data    []byte       // kindPiece: the piece; kindPoll: an encoded watch.PollResult
	holds   []hold.Reply // the kinds of hold and kindListCut: in the order of the request; kindPointInTime: by partition
}

// layout is the part of the partition map that Run needs.
type layout struct {
	cluster string
	nodes   []partition.NodeID
	// replicas lists each partition's in-sync replicas as indexes into nodes, with the primary last.
	replicas [][]uint32
}

// failed returns the reply for an error.
func failed(err error) *reply { return &reply{failure: err.Error()} }

func (r *reply) encode() []byte {
	const roomForOtherFields = 64
	w := codec.Walker{Out: make([]byte, 0, len(r.data)+roomForOtherFields)}
	r.walk(&w)
	return w.Out
}

// nodeError is the failure in a reply. Other errors of a call concern the connection to the cluster.
type nodeError string

// Error implements error.
func (e nodeError) Error() string { return string(e) }

// decodeReply returns a reply that shares memory with b, or its failure as a nodeError.
func decodeReply(b []byte) (*reply, error) {
	var w codec.Walker
	w.Decode("reply to a backup", errMalformed, b)
	r := new(reply)
	r.walk(&w)
	if err := w.End(); err != nil {
		return nil, err
	}
	if r.failure != "" {
		return nil, nodeError(r.failure)
	}
	return r, nil
}

func (r *reply) walk(w *codec.Walker) {
	codec.String(w, &r.failure, "failure")
	r.layout.walk(w)
	codec.Bytes(w, &r.data, "data")
	for held := range codec.List(w, &r.holds, "replies") {
		walkHoldReply(w, held)
	}

	// Only a range hold reports locks, so older nodes never receive them.
	hasLocks := func() bool { return slices.ContainsFunc(r.holds, func(h hold.Reply) bool { return len(h.Locks) > 0 }) }
	if hasMoreInput := w.IsDecoding && len(w.Rest()) > 0; hasMoreInput || hasLocks() {
		for i := range r.holds {
			for step := range codec.List(w, &r.holds[i].Locks, "locks") {
				step.Walk(w)
			}
		}
		w.Check(hasLocks(), "locks")
	}
}

func (l *layout) walk(w *codec.Walker) {
	codec.String(w, &l.cluster, "cluster")
	for node := range codec.List(w, &l.nodes, "nodes") {
		codec.String(w, node, "node")
	}
	for replicas := range codec.List(w, &l.replicas, "partitions") {
		for i := range codec.List(w, replicas, "replicas") {
			codec.Uint(w, i, "replica")
			w.Check(uint64(*i) < uint64(len(l.nodes)), "replica")
		}
	}
}

func walkHoldReply(w *codec.Walker, held *hold.Reply) {
	codec.Uint(w, &held.Result, "result")
	w.Check(held.Result <= replica.LastHoldResult, "result")
	codec.Fixed32(w, &held.Point.Lineage, "lineage")
	codec.Uint(w, &held.Point.Position.Sequence, "sequence")
	codec.Uint(w, &held.Point.Position.Epoch, "epoch")
	codec.Fixed64(w, &held.Point.Hash, "hash")
	codec.Uint(w, &held.Point.Now, "logged time")
	for d := range codec.List(w, &held.Decisions, "commit records") {
		d.Walk(w)
	}
}
