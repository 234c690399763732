package capture

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/hold"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// tickInterval is the time between two checks for work that depends on time.
	tickInterval = 20 * time.Millisecond
	// callGrace is how much longer the caller waits than the node that forwards the call.
	callGrace = 10 * time.Second
	// retryPause is the time before a failed request is retried, and between two requests for the layout.
	retryPause = 250 * time.Millisecond
	// startTimeout is how long Run tries to reach the cluster at first.
	startTimeout = 15 * time.Second
	// maxLag is how far a copy may be behind its replica when the primaries are held.
	maxLag = time.Second
	// maxTimeError is how much later than its hold a point may be dated; see Options.Now.
	maxTimeError = time.Second
)

// run is the state of Run or Follow. One goroutine owns it. Other goroutines make the calls, and return functions
// that handle the replies.
type run struct {
	Options
	ctx     context.Context
	call    Call
	write   func(Piece) error
	calls   sync.WaitGroup
	replies chan func()
	err     error // the first error that ends the run

	follower Follower // nil unless the run belongs to Follow

	cluster         string
	layout          layout
	layoutAt        time.Time // when the layout was last requested
	isLayoutStale   bool      // something has failed since then
	acceptsIsolated bool      // see request.acceptsIsolated; only fetchFirstLayout changes it

	copies  []partitionCopy // by partition
	skipped []partition.ID  // sorted
	sources map[partition.NodeID]*source
	snapshots
	pollState

	// The point in time comes from a hold: a brief interval in which no primary commits.
	points          []Point         // the point in time, by partition, or nil while there is no valid one
	decisions       entry.Decisions // the commit records at points
	heldAt          time.Time
	pointTime       time.Time // like heldAt, but by Options.Now
	isTimeConfirmed bool
	failedHolds     int // consecutive failures
	nextHoldAt      time.Time
}

// hasPointInTime reports whether the run is in its last phase, in which a hold has succeeded and the copies read the
// remaining entries up to r.points. The run leaves that phase when a copy is discarded.
func (r *run) hasPointInTime() bool { return r.points != nil }

// Run copies all partitions, and returns when each copy has reached the point in time and matches the primary's rolling
// hash. It calls write for one piece at a time, and stops if write fails. write may block for a few seconds. If the
// nodes forget entries in the meantime, Run copies the affected partitions again.
func Run(ctx context.Context, call Call, o Options, write func(Piece) error) (*Result, error) {
	r, end := newRun(ctx, call, o, write)
	defer end()

	l, err := r.fetchFirstLayout()
	if err != nil {
		return nil, err
	}
	r.createCopies(l)
	r.planCopies()

	r.loop()
	r.writeAllEntries()
	if r.err != nil {
		return nil, r.err
	}
	return r.result(), nil
}

func newRun(ctx context.Context, call Call, o Options, write func(Piece) error) (r *run, end func()) {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(ctx)
	r = &run{
		Options: o,
		ctx:     ctx,
		call:    call,
		write:   write,
		replies: make(chan func()),
		sources: map[partition.NodeID]*source{},
	}

	// Release the open snapshots, then cancel the other calls, and only then wait for all goroutines.
	return r, func() {
		r.endTransfers()
		cancel()
		r.calls.Wait()
	}
}

// loop handles replies and ticks until the capture is complete or r.err is set.
func (r *run) loop() {
	ticks := time.NewTicker(tickInterval)
	defer ticks.Stop()

	for r.err == nil {
		isComplete := r.step()
		if isComplete || r.err != nil {
			return
		}

		if r.isFollowing() && !r.hasPointInTime() {
			ticks.Reset(followTickInterval)
		} else {
			ticks.Reset(tickInterval)
		}
		select {
		case handle := <-r.replies:
			handle()
		case <-ticks.C:
		case <-r.ctx.Done():
			r.stop(context.Cause(r.ctx))
		}
	}
}

func (r *run) result() *Result {
	result := &Result{
		ClusterID:       r.cluster,
		Time:            r.pointTime,
		IsTimeConfirmed: r.isTimeConfirmed,
		Points:          r.points,
		Decisions:       r.decisions,
		Skipped:         r.skipped,
		Continues:       make([]bool, len(r.copies)),
	}
	for i := range r.copies {
		result.Continues[i] = r.copies[i].continues
	}
	return result
}

// stop ends the run with an error. Only the first error is kept.
func (r *run) stop(err error) {
	if r.err == nil {
		r.err = err
	}
}

// emit passes a piece to the caller.
func (r *run) emit(p Piece) {
	if r.err != nil {
		return
	}
	if err := r.write(p); err != nil {
		r.stop(err)
	}
}

// fetchFirstLayout asks for the layout, and retries for startTimeout. A partial capture then tries for as long again,
// and also accepts a node that reaches no other node.
func (r *run) fetchFirstLayout() (layout, error) {
	deadline := time.Now().Add(startTimeout)
	for {
		response, err := r.ask(r.ctx, &request{kind: kindLayout})
		if err == nil {
			return response.layout, nil
		}

		if r.IsPartial && !r.acceptsIsolated && time.Now().After(deadline) {
			r.acceptsIsolated = true
			deadline = time.Now().Add(startTimeout)
		}
		if errors.Is(err, ErrRejected) || time.Now().After(deadline) {
			return layout{}, fmt.Errorf("read the partitions of the cluster: %w", err)
		}
		if !wait.Sleep(r.ctx, retryPause) {
			return layout{}, context.Cause(r.ctx)
		}
	}
}

// createCopies adopts the first layout.
func (r *run) createCopies(l layout) {
	r.cluster = l.cluster
	r.copies = make([]partitionCopy, len(l.replicas))
	r.setLayout(l)
	for i := range r.copies {
		c := &r.copies[i]
		c.id = partition.ID(i)
		r.chooseSource(c)
	}
}

func (r *run) mayReusePrevious() bool {
	return r.Previous != nil && r.Previous.ClusterID == r.cluster && len(r.Previous.Points) == len(r.copies)
}

// planCopies decides how the copy of each partition begins.
func (r *run) planCopies() {
	for i := range r.copies {
		c := &r.copies[i]
		switch {
		case r.mayReusePrevious():
			c.stage = comparing
			c.at = r.Previous.Points[i]
		case r.IsPartial:
			c.stage = probing
		default:
			r.waiting = append(r.waiting, c)
		}
	}
}

// setLayout adopts a layout, and creates a source for each new node. A wrong number of partitions ends the run.
func (r *run) setLayout(l layout) {
	if len(l.replicas) != len(r.copies) || len(l.replicas) == 0 {
		r.stop(fmt.Errorf("a node reported %d partitions, want %d", len(l.replicas), max(1, len(r.copies))))
		return
	}
	r.layout = l
	for _, node := range l.nodes {
		r.sourceFor(node)
	}
}

// ask makes a call. Any goroutine may call ask.
func (r *run) ask(ctx context.Context, q *request) (*reply, error) {
	ctx, cancel := context.WithTimeout(ctx, q.kind.timeout()+callGrace)
	defer cancel()

	q.cluster = r.cluster
	q.acceptsIsolated = r.acceptsIsolated
	q.highest = partition.HighestClusterVersion()
	b, err := r.call(ctx, q.encode())
	if err != nil {
		return nil, err
	}
	return decodeReply(b)
}

// askAsync makes a call in the background. The run's goroutine calls handle.
func (r *run) askAsync(q *request, handle func(*reply, error)) {
	r.calls.Go(func() {
		response, err := r.ask(r.ctx, q)
		next := func() { handle(response, err) }
		if errors.Is(err, ErrRejected) {
			next = func() { r.stop(err) }
		}
		select {
		case r.replies <- next:
		case <-r.ctx.Done():
		}
	})
}

// step begins all work that is due, and reports whether the capture is complete.
func (r *run) step() (isComplete bool) {
	switch {
	case r.hasPointInTime():
	case r.isFollowing():
		r.holdIfDue()
	case r.mayHold():
		r.hold()
	}
	if r.hasPointInTime() {
		if areComplete := r.verifyCopies(); areComplete {
			return true
		}
	}

	r.refreshLayout()
	r.requestPieces()
	r.requestEntries()
	return false
}

// refreshLayout requests the layout again after a failure, because the replicas may have changed.
func (r *run) refreshLayout() {
	isStale := r.isLayoutStale || (r.isFollowing() && time.Since(r.layoutAt) >= followLayoutInterval)
	if !isStale || time.Since(r.layoutAt) < retryPause {
		return
	}
	r.isLayoutStale = false
	r.layoutAt = time.Now()
	r.askAsync(&request{kind: kindLayout}, func(response *reply, err error) {
		if err == nil { // otherwise the next failure triggers another refresh
			r.setLayout(response.layout)
		}
	})
}

// mayHold reports whether all partitions are copied, and close to their replicas.
func (r *run) mayHold() bool {
	now := time.Now()
	if len(r.waiting) > 0 || len(r.transfers) > 0 || now.Before(r.nextHoldAt) {
		return false
	}
	return !slices.ContainsFunc(r.copies, func(c partitionCopy) bool {
		isLagging := !c.behindSince.IsZero() && now.Sub(c.behindSince) >= maxLag
		lacksSnapshot := c.stage < copied
		return lacksSnapshot || isLagging
	})
}

// hold makes one attempt to find a point in time. It blocks the run, because entries that arrive in the meantime could
// lie beyond that point.
func (r *run) hold() {
	began := time.Now()
	response, err := r.ask(r.ctx, &request{kind: kindPointInTime, skipped: r.skipped})
	if err != nil {
		r.failHold(err)
		return
	}
	if len(response.holds) != len(r.copies) {
		r.failHold(fmt.Errorf("got %d positions for %d partitions", len(response.holds), len(r.copies)))
		return
	}

	r.pointTime, r.isTimeConfirmed = r.now()
	if took := time.Since(began); r.Now != nil && took > maxTimeError {
		r.failHold(fmt.Errorf("the attempt took %v, so the time of its recovery point is uncertain", took))
		return
	}

	r.points = make([]Point, len(response.holds))
	r.decisions = entry.Decisions{}
	r.heldAt = time.Now()
	r.failedHolds = 0
	for i := range response.holds {
		r.points[i] = response.holds[i].Point
		if records := response.holds[i].Decisions; len(records) > 0 {
			r.decisions[partition.ID(i)] = records
		}
	}
}

// failHold schedules the next attempt to find a point in time, or ends the run.
func (r *run) failHold(err error) {
	r.failedHolds++
	switch {
	case r.ctx.Err() != nil:
		r.stop(context.Cause(r.ctx))
	case errors.Is(err, ErrRejected):
		r.stop(err)
	case r.failedHolds >= hold.MaxAttempts:
		r.stop(fmt.Errorf("the primaries could not all be held at once in %d attempts: %w", r.failedHolds, err))
	default:
		pause := hold.RetryAfter(r.failedHolds)
		if r.isFollowing() {
			pause = hold.RetryAfter(max(1, r.failedHolds-quickHolds))
		}
		r.nextHoldAt = time.Now().Add(pause)
		r.Logger.Info("primaries not held for the backup; retrying after a pause",
			slog.Any("err", err), slog.Duration("pause", pause))
	}
}

// verifyCopies reports whether all copies have reached the point in time. A copy that cannot reach it begins again,
// and the point in time is void.
func (r *run) verifyCopies() (areComplete bool) {
	areComplete = true

	// A restart clears r.points, but the loop continues over the old slice, and so finds all such copies in one pass.
	for i, want := range r.points {
		c := &r.copies[i]
		lacksEntries := c.at.Lineage == want.Lineage && c.at.Position.Sequence < want.Position.Sequence
		if lacksEntries {
			areComplete = false
			continue
		}
		if err := verifyPoint(c.at, want); err != nil {
			areComplete = false
			r.restart(c, err)
		}
	}
	return areComplete
}
