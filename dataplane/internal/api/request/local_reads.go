package request

import (
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// readBatch contains the arguments of Backend.ReadBatch, which would otherwise be allocated for each call.
type readBatch struct {
	ops       [replica.MaxBatchReads]*replica.Operation
	responses [replica.MaxBatchReads]replica.Response
}

var readBatches = sync.Pool{New: func() any { return new(readBatch) }}

// ReadEach serves the reads among count operations from this node's replicas, in batches. opAt returns an operation,
// or nil to skip it. ReadEach calls use for every index in order, with a nil response unless it has served the
// operation. use must not retain the pointer.
func (s *Service) ReadEach(count int, opAt func(i int) *replica.Operation, use func(i int, resp *replica.Response)) {
	// A read that fails its lease check wastes the rest of its batch, so a short batch limits the size of the next.
	size := replica.MaxBatchReads
	for first := 0; first < count; {
		next := s.readFrom(first, min(count, first+size), opAt, use)
		size = 2 * (next - first)
		first = next
	}
}

// readFrom runs one batch of ReadEach, and returns the index at which the next one begins.
func (s *Service) readFrom(
	first, count int, opAt func(int) *replica.Operation, use func(int, *replica.Response),
) (next int) {
	size := 0
	isGet := func(op *replica.Operation) bool { return op != nil && op.Action == replica.Get }
	for size < min(count-first, replica.MaxBatchReads) && isGet(opAt(first+size)) {
		size++
	}
	if size == 0 {
		use(first, nil)
		return first + 1
	}

	b := readBatches.Get().(*readBatch)
	for i := range size {
		b.ops[i] = opAt(first + i)
	}
	served, isRefused := s.Backend.ReadBatch(b.ops[:size], b.responses[:size])
	for i := range served {
		use(first+i, &b.responses[i])
	}
	clear(b.ops[:size])
	clear(b.responses[:served])
	readBatches.Put(b)

	next = first + served
	if isRefused {
		use(next, nil)
		next++
	}
	return next
}

// ReadLocal serves a read from this node's replica, provided that it needs no disk access. from is the client's
// address. ReadLocal requires no deadline, and does not retain the key. If the result lacks an outcome or omits the
// value, the caller passes it on to Call.Do.
func (s *Service) ReadLocal(from string, op *replica.Operation, r *Result) {
	m := s.Backend.Map()
	if m == nil || len(m.Partitions) == 0 || m.BlocksClients() {
		return // Call.Do waits for the map, or reports the failure
	}

	began := time.Since(s.created) // cheaper than time.Now, which also reads the wall clock
	op.Partition = partition.Of(op.Key, len(m.Partitions))
	resp, ok := s.Backend.Read(op)
	if !ok {
		r.local = needsPrimary
		return
	}

	c := Call{service: s, from: from}
	c.setLocalResult(r, op, &resp, len(m.Partitions))
	if resp.OmittedSize == 0 { // a read that is passed on to Call.Do is counted there
		s.Metrics.CountRequest(MethodGet, r.outcome(), time.Since(s.created)-began)
	}
}

// ReadPipelined is like ReadLocal for the first reads of a pipeline. It passes at least one result to use, in order,
// and stops when use returns false.
func (s *Service) ReadPipelined(from string, ops []replica.Operation, use func(Result) bool) {
	m := s.Backend.Map()
	if m == nil || len(m.Partitions) == 0 || m.BlocksClients() {
		use(Result{}) // Call.Do waits for the map, or reports the failure
		return
	}

	began := time.Since(s.created) // cheaper than time.Now, which also reads the wall clock
	for i := range ops {
		ops[i].Partition = partition.Of(ops[i].Key, len(m.Partitions))
	}

	c := Call{service: s, from: from, IsPipelined: true}
	var took time.Duration
	isWanted := true
	s.readFrom(0, len(ops), func(i int) *replica.Operation { return &ops[i] }, func(i int, resp *replica.Response) {
		if !isWanted {
			return
		}
		if i == 0 {
			took = time.Since(s.created) - began
		}

		r := Result{local: needsPrimary}
		if resp != nil {
			c.setLocalResult(&r, &ops[i], resp, len(m.Partitions))
			if resp.OmittedSize == 0 { // a read that is passed on to Call.Do is counted there
				s.Metrics.CountRequest(MethodGet, r.outcome(), took)
			}
		}
		isWanted = use(r)
	})
}

// setLocalResult records that this node's replica has served a read.
func (c *Call) setLocalResult(r *Result, op *replica.Operation, resp *replica.Response, partitions int) {
	r.local = servedLocally
	r.Response = *resp
	c.countServed(op, resp, RouteLocal, partitions)
	if c.localReads != nil {
		c.localReads.keys.Store(string(op.Key), nil)
	}
}
