package gateway

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// A caller with a write rate pays in advance for the bytes that its request will log. A touch logs the stored value
// again, and the primary's response does not report its size, so the gateway reads that size first. A touch whose size
// cannot be read is not sent.

// admitWrite charges a request to the caller's write rate. It calls loggedBytes only if there is such a rate.
func (e *exchange) admitWrite(loggedBytes func() (int, *problem)) *problem {
	meter := e.session().Meter()
	if !meter.LimitsWrites() {
		return nil
	}
	size, p := loggedBytes()
	if p != nil {
		return p
	}

	err := meter.Admit(0, size)
	p = denied(err)
	if limited, ok := errors.AsType[*httpaccess.RateError](err); ok {
		p.retryAfter = limited.RetryAfter()
	}
	return p
}

// awaitEarlierTouches waits until no other metered request at this node touches the keys. Otherwise, any number of
// touches could be measured while a large write of their key is still uncommitted, and would then log it for free.
func (e *exchange) awaitEarlierTouches(keys [][]byte, deadline replica.Time) *problem {
	if len(keys) == 0 {
		return nil
	}
	e.leaveTouchQueue = e.gateway.requests.QueueTouches(e.r.Context(), keys, deadline.Sub(e.gateway.backend.Now()))
	if e.leaveTouchQueue == nil {
		return overloaded.with("too many requests touch the same keys; retry after Retry-After. Nothing was applied")
	}
	return nil
}

// storedSizes returns the size of each key's value, which is 0 if there is none. It omits the keys that it cannot read.
func (e *exchange) storedSizes(keys [][]byte, partitions int, deadline replica.Time) map[string]int {
	sizes := make(map[string]int, len(keys))
	record := func(key []byte, r *replica.Response) {
		if r.Outcome == replica.Found || r.Outcome == replica.NotFound {
			sizes[string(key)] = max(len(r.Value), r.OmittedSize) + len(r.Format)
		}
	}

	f := e.gateway.requests.AcquireForwarder(request.NoBody)
	defer f.Finish()
	for _, key := range keys {
		op := replica.Operation{Action: replica.Get, Key: key, MaxValueSize: request.SizeOnly, Deadline: deadline}
		op.Partition = partition.Of(key, partitions)
		if resp, ok := e.gateway.backend.Read(&op); ok {
			record(key, &resp)
		} else {
			f.Add(op)
		}
	}

	f.Run(e.r.Context(), e.gateway.backend.Now())
	for i := range f.Operations {
		if o := &f.Operations[i]; o.Decision.Verdict == routing.Responded {
			record(o.Op.Key, &o.Decision.Response)
		}
	}
	return sizes
}

// touchedSizes is like storedSizes, but fails unless it can read all keys. It reads them in chunks, because the request
// has no share of RunningOperations.
func (req *keyRequest) touchedSizes(keys ...[]byte) (map[string]int, *problem) {
	deadline := req.prepareToWait(req.gateway.backend.Now())
	if p := req.awaitEarlierTouches(keys, deadline); p != nil {
		return nil, p
	}

	sizes := map[string]int{}
	for chunk := range slices.Chunk(keys, request.SmallTransaction) {
		maps.Copy(sizes, req.storedSizes(chunk, req.partition.count, deadline))
	}
	for _, key := range keys {
		if _, isKnown := sizes[string(key)]; !isKnown {
			return nil, unavailable
		}
	}
	return sizes, nil
}

func (req *writeRequest) loggedBytes() (int, *problem) {
	if req.op.Action == replica.Touch {
		sizes, p := req.touchedSizes([]byte(req.key))
		return len(req.key) + sizes[req.key], p
	}
	return len(req.key) + len(req.op.Value) + len(req.op.Format), nil
}

// loggedBytes returns the size of the writes in the larger branch. Across partitions it counts both branches, because
// the participants log both in their locks.
func (req *transactionRequest) loggedBytes() (int, *problem) {
	t := req.transaction
	var touched [][]byte
	for _, branch := range [2][]transaction.Op{t.Then, t.Else} {
		for i := range branch {
			if branch[i].Action == transaction.Touch {
				touched = append(touched, branch[i].Key)
			}
		}
	}
	sizes, p := req.touchedSizes(touched...)
	if p != nil {
		return 0, p
	}

	sizeOf := func(branch []transaction.Op) (size int) {
		for i := range branch {
			switch op := &branch[i]; {
			case op.Action == transaction.Touch:
				size += len(op.Key) + sizes[string(op.Key)]
			case op.Writes():
				size += len(op.Key) + len(op.Value) + len(op.Format)
			}
		}
		return size
	}
	if t.Spans(req.partition.count) {
		return sizeOf(t.Then) + sizeOf(t.Else), nil
	}
	return max(sizeOf(t.Then), sizeOf(t.Else)), nil
}

// batchTouchCredit is how many bytes a batch may touch even if they exceed one second of the caller's rate. Without a
// limit, a short batch could log gigabytes on credit.
const batchTouchCredit = 1 << 20

var errTouchCredit = &httpaccess.RateError{
	Reason: "the batch touches more bytes than your role may write at once",
	Wait:   time.Second,
}

// loggedBytes returns the size of the writes that are about to run. It fails the touches whose size it cannot read, and
// those that follow after the credit is used up.
func (req *batchRequest) loggedBytes() (size int, _ *problem) {
	var touched [][]byte
	for _, i := range req.pending {
		if op := &req.operations[i]; op.Action == replica.Touch {
			touched = append(touched, op.Key)
		}
	}

	// An unavailable partition must leave time for the operations of the others.
	now := req.gateway.backend.Now()
	halfway := now.Add(req.operations[0].Deadline.Sub(now) / 2)
	if p := req.awaitEarlierTouches(touched, halfway); p != nil {
		return 0, p
	}
	sizes := req.storedSizes(touched, req.partitionCount, halfway)

	credit := max(batchTouchCredit, req.session().Meter().WriteRate())
	runnable := req.pending[:0]
	for _, i := range req.pending {
		op := &req.operations[i]
		stored, isKnown := sizes[string(op.Key)]
		if op.Action == replica.Touch && !isKnown {
			req.results[i] = problemResult(unavailable)
			continue
		}
		if stored > 0 && credit <= 0 {
			req.results[i] = problemResult(denied(errTouchCredit))
			continue
		}

		credit -= int64(stored)
		runnable = append(runnable, i)
		if op.Action != replica.Get {
			size += stored + len(op.Key) + op.BodySize() + len(op.Format)
		}
	}
	req.pending = runnable
	return size, nil
}
