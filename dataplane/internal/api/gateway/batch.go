package gateway

import (
	"bytes"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/activity"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// firstReadSize is the size in bytes of the largest value that a batch reads in its first round. For a larger
	// value, the batch learns the size, reserves memory, and reads the value again.
	firstReadSize = 4 << 10
	// maxLargeValueBytes limits the total size of those larger values, in bytes.
	maxLargeValueBytes = 16 << 20
	// abandonedTime is how long the operations of a batch still count as running after its client has left. They
	// remain in the inboxes of the executors (the goroutines that run replicas), which impatient clients could
	// otherwise fill. A fixed time is used because their completion may never be reported.
	abandonedTime = 2 * time.Second
)

// batchRequest is a request for several independent operations. It runs them in rounds: the first round runs all of
// them, and later rounds repeat the reads whose values were larger than the memory reserved for them.
type batchRequest struct {
	exchange
	operations []replica.Operation
	conditions []replica.Condition // the conditions of reads: replicas ignore them, so the gateway applies them
	results    []batchResult
	pending    []int // the indices of the operations that the next round runs

	partitionCount int    // the number of partitions in the cluster
	restoreID      string // the restore that sends the batch, or ""

	// These fields track the memory of the response.
	readCount     int  // the number of reads that have passed checkOperation
	largeBytes    int  // the size of the response's values above firstReadSize
	isOutOfMemory bool // a reservation has failed, so the batch does not wait for memory again
}

// batch serves POST /v1/batch.
func (g *Gateway) batch(w http.ResponseWriter, r *http.Request) {
	req := batchRequest{exchange: g.newExchange(w, r, request.MethodBatch)}
	defer req.finish()
	req.fail(req.serve())
}

// serve sends the response, or returns the problem that prevented it.
func (req *batchRequest) serve() *problem {
	if p := req.read(); p != nil {
		return p
	}
	if p := req.execute(); p != nil {
		return p
	}

	unfollow := req.stopWhenDenied(req.valuesPermission)
	defer unfollow()

	size := resultBytes * (1 + len(req.results))
	for i := range req.results {
		result := &req.results[i]
		result.Detail = req.visibleDetail(result.Code, result.Detail)
		size += len(result.Value)
	}
	req.respondJSON(size, func(w *jsonWriter) { writeResults(w, req.results) })
	return nil
}

// read checks the header, and reads the body.
func (req *batchRequest) read() *problem {
	if _, p := req.parseJSONHeader(); p != nil {
		return p
	}
	return req.readBody(request.MaxBatchBytes)
}

// execute waits until the node may run more operations, and then decodes and runs the batch.
func (req *batchRequest) execute() (p *problem) {
	// Decoding is too expensive to waste on a batch that is rejected, so the number of opening braces serves as an
	// upper bound on the number of operations.
	braces := bytes.Count(req.body.bytes, []byte("{"))
	count := int64(min(max(1, braces), maxBatchOperations))
	if !req.admitOperations(count) {
		return overloaded.with("this node is running too many batch operations; " +
			"retry after Retry-After. Nothing was applied")
	}
	defer req.releaseOperations(count)

	if !req.reserveForDecoding(int(count)) {
		return overloaded
	}
	if req.operations, p = parseBatch(req.body.bytes); p != nil {
		return p
	}
	req.body.bytes = nil // the operations take over the reservation of the body
	req.lines.setBatch(req.operations)

	isWrite := func(op replica.Operation) bool { return op.Action != replica.Get }
	if !slices.ContainsFunc(req.operations, isWrite) {
		req.method = request.MethodReadBatch
	}

	req.results = make([]batchResult, len(req.operations))
	if len(req.operations) == 0 {
		return nil
	}
	if p = req.prepare(); p != nil {
		return p
	}
	if p = req.admitWrite(req.loggedBytes); p != nil {
		return p
	}

	req.run()
	req.countResults()
	req.lines.setBatchResults(req.results)
	return nil
}

// admitOperations waits until the node may run count more operations, and reports whether it may.
func (req *batchRequest) admitOperations(count int64) bool {
	running := req.gateway.requests.RunningOperations
	req.w.expectLongWait()
	waiter := running.Add()
	isAdmitted := running.Reserve(req.r.Context(), waiter, count)
	running.Remove(waiter)
	return isAdmitted
}

// releaseOperations undoes admitOperations.
func (req *batchRequest) releaseOperations(count int64) {
	running := req.gateway.requests.RunningOperations
	if req.r.Context().Err() != nil { // the client has left, but its operations may still be queued
		time.AfterFunc(abandonedTime, func() { running.Release(count) })
		return
	}
	running.Release(count)
}

// prepare finds the partitions of the operations, authorizes each operation, and reserves memory for the response.
func (req *batchRequest) prepare() *problem {
	m, p := req.awaitMap()
	if p != nil {
		return p
	}

	req.partitionCount = len(m.Partitions)
	req.restoreID = req.r.Header.Get(headerRestore)
	deadline := req.newDeadline(req.gateway.backend.Now())
	session := req.session()

	req.conditions = make([]replica.Condition, len(req.operations))
	req.pending = make([]int, 0, len(req.operations))
	for i := range req.operations {
		op := &req.operations[i]
		op.Partition = partition.Of(op.Key, len(m.Partitions))
		op.Deadline = deadline

		if p := req.checkOperation(session, op); p != nil {
			req.results[i] = problemResult(p)
			continue
		}

		if op.Action == replica.Get {
			req.readCount++
			op.MaxValueSize = firstReadSize
			req.conditions[i] = op.Condition
			op.Condition = replica.Condition{}
		} else if !session.MayRead(string(op.Key)) {
			alwaysLogDelete(op)
		}
		req.pending = append(req.pending, i)
	}

	if !req.reserveResponse(req.responseBytes()) {
		return overloaded
	}
	req.shrinkResponse(req.responseBytes()) // decoding may have reserved more than the response needs
	return nil
}

// checkOperation returns the problem that keeps one operation from running, or nil.
func (req *batchRequest) checkOperation(s *httpaccess.Session, op *replica.Operation) *problem {
	verbs := verbsFor(op.Action, isConditional(&op.Condition))
	if p := denied(s.CheckKey(verbs, string(op.Key))); p != nil {
		return p
	}
	if op.Action == replica.Remember && req.restoreID == "" {
		return badOperation.with("only a restore may send the op remember. Nothing was applied")
	}
	if req.restoreID == "" { // a backup may contain the malformed collections that releases up to 0.8.0 accepted
		if err := checkCollection(op.Format, op.Value); err != nil {
			return badFormat.withf("%v. Nothing was applied", err)
		}
	}
	if int64(op.BodySize()) > req.gateway.limits.MaxValueBytes {
		return valueTooLarge
	}
	return nil
}

// responseBytes returns how much memory the operations and their results need.
func (req *batchRequest) responseBytes() int {
	return reservationForItems(len(req.operations)) + req.readCount*firstReadSize + req.largeBytes
}

// run runs the operations. A later round reads the values that were too large for the first round.
func (req *batchRequest) run() {
	for len(req.pending) > 0 {
		running := req.pending
		req.pending = nil
		req.runRound(running)

		// The first round has released the body's reservation, so drop the references to its contents. Otherwise a
		// slow client would keep them in memory.
		for i := range req.operations {
			req.operations[i].Value = nil
			req.operations[i].Condition = replica.Condition{}
		}
	}
	req.conditions = nil
}

// runRound runs the operations with the given indices once.
func (req *batchRequest) runRound(indices []int) {
	f := req.gateway.requests.AcquireForwarder(req.handOverBody())
	defer f.Finish()
	f.Restore = req.restoreID

	// Serve reads locally where possible. Recording the result for a large value may wait for memory, so those
	// results are recorded last, when they cannot delay the writes.
	sent := make([]int, 0, len(indices)) // the index in the batch of each of the forwarder's operations
	large := map[int]replica.Response{}
	opAt := func(n int) *replica.Operation { return &req.operations[indices[n]] }
	req.gateway.requests.ReadEach(len(indices), opAt, func(n int, resp *replica.Response) {
		if resp != nil {
			req.lines.setServerOfPart(indices[n], req.gateway.backend.Self())
		}

		switch i := indices[n]; {
		case resp == nil:
			f.Operations = slices.Grow(f.Operations, len(indices)-n) // allocate once, and only if something is forwarded
			f.Add(req.operations[i])
			sent = append(sent, i)
		case resp.OmittedSize > 0:
			large[i] = *resp
		default:
			req.recordResult(i, &routing.Decision{Verdict: routing.Responded, Response: *resp})
		}
	})

	f.Run(req.r.Context(), req.gateway.backend.Now())
	for n, i := range sent {
		req.lines.setServerOfPart(i, f.Operations[n].Target())
		req.recordResult(i, &f.Operations[n].Decision)
	}
	for _, i := range slices.Sorted(maps.Keys(large)) {
		req.recordResult(i, &routing.Decision{Verdict: routing.Responded, Response: large[i]})
	}
}

// countResults counts the operations by their outcomes. The batch itself succeeds even if all operations fail.
func (req *batchRequest) countResults() {
	var reads, writes request.OutcomeCounts
	for i := range req.results {
		o := outcomeOf(req.results[i].Status)
		if req.operations[i].Action == replica.Get {
			reads[o]++
		} else {
			writes[o]++
		}
	}
	req.gateway.requests.Metrics.CountBatch(&reads, &writes)
	if !req.isCancelled() {
		req.gateway.requests.Metrics.CountBatchFailures(&reads, &writes, time.Since(req.startedAt))
	}
}

// valuesPermission returns an error if a caller has lost the permission to read a value in the response.
func (req *batchRequest) valuesPermission(c *access.Caller) error {
	for i := range req.operations {
		op := &req.operations[i]
		if op.Action != replica.Get || req.results[i].Status != http.StatusOK {
			continue
		}
		if err := c.CheckKey(access.Read, string(op.Key)); err != nil {
			return err
		}
	}
	return nil
}

// recordResult records the result of operation i. If the replica omitted a large value that the client needs, it
// schedules another read instead.
func (req *batchRequest) recordResult(i int, d *routing.Decision) {
	op := &req.operations[i]
	condition := &req.conditions[i]
	isOmitted := d.Verdict == routing.Responded && d.Response.OmittedSize != 0
	if isOmitted && readStatus(condition, etagOf(&d.Response)) == http.StatusOK {
		req.scheduleReread(i, d.Response.OmittedSize)
		return
	}

	req.results[i] = newBatchResult(op, condition, d)
	isRead := op.Action == replica.Get
	if !isRead && !req.session().MayRead(string(op.Key)) {
		req.results[i].Existed = nil // the caller must not learn whether the key exists
	}

	size := op.BodySize()
	if isRead && req.results[i].Status == http.StatusOK {
		size = len(d.Response.Value)
	}
	activity.Count(req.gateway.requests.Activity, op.Key, activity.Operation{
		Partition:  op.Partition,
		Partitions: req.partitionCount,
		IsRead:     isRead,
		ValueBytes: size,
		From:       req.r.RemoteAddr,
	})
}

// scheduleReread reserves memory for a value of the given size and adds operation i to the next round. The operation
// fails if there is no room for the value.
func (req *batchRequest) scheduleReread(i, size int) {
	op := &req.operations[i]
	before := req.largeBytes
	req.largeBytes += size
	if op.MaxValueSize > firstReadSize {
		req.largeBytes -= op.MaxValueSize // the value has grown since an earlier round counted it
	}

	switch {
	case req.largeBytes > maxLargeValueBytes:
		req.results[i] = problemResult(responseTooLarge)
		req.largeBytes = before
	case req.isOutOfMemory || !req.reserveResponse(req.responseBytes()):
		req.isOutOfMemory = true
		req.results[i] = problemResult(overloaded)
		req.largeBytes = before
	default:
		op.MaxValueSize = size
		req.pending = append(req.pending, i)
	}
}
