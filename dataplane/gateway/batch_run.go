package gateway

import (
	"net/http"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/routing"
	"github.com/holdfast-io/holdfast/transport/access"
)

const (
	// firstReadSize is the largest value that a batch reads at once, in bytes. It learns the sizes of
	// larger ones, reserves memory for them, and reads them again.
	firstReadSize = 4 << 10
	// maxLargeValues limits these larger values together, in bytes.
	maxLargeValues = 16 << 20
)

// batchRun is a batch that runs. Its handler's goroutine owns it.
type batchRun struct {
	*kvRequest
	operations []replica.Operation
	conditions []replica.Condition // of reads: a replica ignores them, so the response applies them
	results    []batchResult
	pending    []int // operations without a result
	reads      int
	largeBytes int  // of values above firstReadSize that the response has
	isShort    bool // of memory: the batch does not wait for it again
}

func newBatchRun(req *kvRequest, operations []replica.Operation) *batchRun {
	b := &batchRun{
		kvRequest: req, operations: operations, conditions: make([]replica.Condition, len(operations)),
		results: make([]batchResult, len(operations)), pending: make([]int, 0, len(operations)),
	}
	s := req.gateway.session(req.r)
	for i := range operations {
		op := &operations[i]
		if err := s.CheckKey(verbsFor(op.Action, isConditional(&op.Condition)), string(op.Key)); err != nil {
			p, detail := denied(err)
			b.results[i] = problemResult(p)
			b.results[i].Detail = detail
			continue
		}
		if int64(len(op.Value)) > req.gateway.limits.MaxValueBytes {
			b.results[i] = problemResult(&valueTooLarge)
			continue
		}
		if op.Action == replica.Get {
			b.reads++
			op.MaxValueSize, b.conditions[i], op.Condition = firstReadSize, op.Condition, replica.Condition{}
		} else if !s.MayRead(string(op.Key)) {
			hideAbsence(op)
		}
		b.pending = append(b.pending, i)
	}
	return b
}

// responseBytes returns how much memory the response needs. It has each value a second time, as JSON.
func (b *batchRun) responseBytes() int { return 2 * (b.reads*firstReadSize + b.largeBytes) }

// run runs the operations. It reads values again that were too large for the first attempt.
func (b *batchRun) run() []batchResult {
	for len(b.pending) > 0 {
		running := b.pending
		b.pending = nil
		b.runRound(running)
	}
	return b.results
}

// runRound runs the operations with the given indices once.
func (b *batchRun) runRound(indices []int) {
	f := b.gateway.acquireForwarder(b.body.reserved)
	defer f.finish()
	b.body.body = body{} // the forwarder releases the body's memory
	sent := make([]int, 0, len(indices))
	for n, i := range indices {
		op := &b.operations[i]
		if op.Action == replica.Get {
			if a, ok := b.gateway.backend.Read(op); ok {
				b.take(i, &routing.Decision{Verdict: routing.Answered, Answer: a})
				continue
			}
		}
		f.operations = slices.Grow(f.operations, len(indices)-n)
		f.add(*op)
		sent = append(sent, i)
	}
	f.run(b.r.Context(), b.gateway.backend.Now())
	for n, i := range sent {
		b.take(i, &f.operations[n].decision)
	}
}

// valuesRight returns an error if a caller has lost the right to a value in the response.
func (b *batchRun) valuesRight(c *access.Caller) (err error) {
	for i := 0; err == nil && i < len(b.operations); i++ {
		if op := &b.operations[i]; op.Action == replica.Get && b.results[i].Status == http.StatusOK {
			err = c.CheckKey(access.Read, string(op.Key))
		}
	}
	return err
}

// take notes the result of an operation, or reserves memory to read its value.
func (b *batchRun) take(i int, d *routing.Decision) {
	op, condition := &b.operations[i], &b.conditions[i]
	if d.Verdict != routing.Answered || d.Answer.OmittedSize == 0 || readStatus(condition, etagOf(&d.Answer)) != http.StatusOK {
		b.results[i] = newBatchResult(op, condition, d)
		if op.Action != replica.Get && !b.gateway.session(b.r).MayRead(string(op.Key)) {
			b.results[i].Existed = nil
		}
		return
	}
	before := b.largeBytes
	if b.largeBytes += d.Answer.OmittedSize; op.MaxValueSize > firstReadSize {
		b.largeBytes -= op.MaxValueSize // the value has grown since
	}
	switch {
	case b.largeBytes > maxLargeValues:
		b.results[i], b.largeBytes = problemResult(&answerTooLarge), before
	case b.isShort || !b.reserveResponse(b.responseBytes()):
		b.isShort = true
		b.results[i], b.largeBytes = problemResult(&overloaded), before
	default:
		op.MaxValueSize = d.Answer.OmittedSize
		b.pending = append(b.pending, i)
	}
}

// newBatchResult returns the result of an operation that was run.
func newBatchResult(op *replica.Operation, condition *replica.Condition, d *routing.Decision) batchResult {
	switch d.Verdict {
	case routing.Answered:
	case routing.OutcomeUnknown:
		return problemResult(&outcomeUnknown)
	default:
		return problemResult(&unavailable)
	}
	a := &d.Answer
	switch a.Outcome {
	case replica.Found:
		return foundResult(a, readStatus(condition, etagOf(a)))
	case replica.Done:
		out := batchResult{Status: http.StatusOK}
		existed := a.Result.Existed // the result outlives the forwarder, which owns the answer
		if out.Existed = &existed; op.Action != replica.Delete {
			out.ETag = etagOf(a).String()
		}
		return out
	case replica.PreconditionFailed:
		out := problemResult(&preconditionFailed)
		if a.Result.Sequence != 0 {
			out.ETag = etagOf(a).String()
		}
		return out
	case replica.NotFound:
		return problemResult(&keyNotFound)
	case replica.Overloaded:
		return problemResult(&overloaded)
	case replica.DiskFull:
		return problemResult(&diskFull)
	default: // routing returns no other outcome
		return problemResult(&unavailable)
	}
}

// foundResult returns the result of a read that found a value. status is that of its conditions.
func foundResult(a *replica.Answer, status int) batchResult {
	if status == http.StatusOK {
		return batchResult{Status: status, operationResult: valueResult(etagOf(a), a.Format, a.ExpiresIn, a.Value)}
	}
	out := batchResult{Status: status}
	if status == http.StatusPreconditionFailed {
		out = problemResult(&preconditionFailed)
	}
	out.ETag = etagOf(a).String()
	return out
}

func problemResult(p *problem) batchResult {
	return batchResult{Status: p.status, Code: p.code, Detail: p.detail}
}
