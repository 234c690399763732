package redis

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/transport/budget"
)

// No client may exhaust the memory of a node, so a connection reserves memory in one of two budgets before it allocates
// more than a small, fixed amount. commandMemory counts what the client has sent against the budget for requests. The
// other three accounts use the budget for responses: jobMemory for the values and the reply of an attempt, decodedCache
// for its decoded collections, and replyMemory for the reply of a command without keys.
//
// A command waits only for memory that it cannot do without. Memory that merely makes it faster is taken if it is free.

// All sizes are in bytes.
const (
	// freeCommandBytes is the size of the commands that a connection may hold without a reservation. A small command
	// therefore runs even when other clients have exhausted the budget.
	freeCommandBytes = 8 << 10
	// maxBareCommand is the size up to which a command is read even when no memory is left. It covers MULTI, EXEC and
	// DISCARD. If one of them were skipped, the client would be wrong about which of its later commands are queued.
	maxBareCommand = resp.ArgumentOverhead + len("discard")
	// memoryStep is the unit in which a connection reserves memory for commands.
	memoryStep = 4 << 10
	// movedBytes is the size of an entry of pipeline.moved.
	movedBytes = 160

	// minShare is the smallest share. A share is the total size of the values that a command may read without
	// reserving memory in the node's budget for responses.
	minShare = 4 << 10
	// maxShare is divided among the commands of a pipeline if the connection has recently read larger values.
	maxShare = 64 << 10
	// recentPipelines is how many pipelines count as recent.
	recentPipelines = 64
)

// commandMemory accounts for the request memory of a connection: the command that is being read, the pipeline, the
// transaction and the backlog. Memory that only makes the connection faster is taken if it is free, and never waited
// for.
type commandMemory struct {
	conn          *conn
	reservation   *budget.Reservation
	command       int // the size of the command that is being read
	buffer        int // the size of the reader's large buffer, or 0
	values        int // the memory that is reserved so that the commands can divide maxShare, or 0
	maxSharesLeft int // how many more pipelines will ask for maxShare
}

// needed returns the required size of the reservation.
func (m *commandMemory) needed() int {
	c := m.conn
	commands := m.command + c.pipeline.bytes + len(c.pipeline.moved)*movedBytes + c.multi.bytes + c.backlog.bytes
	bytes := max(0, commands-freeCommandBytes) + m.buffer + m.values
	steps := (bytes + memoryStep - 1) / memoryStep // rounded up
	return steps * memoryStep
}

// tryAdd adds bytes to *count if the memory is free, and reports whether it was. count must point to one of the sizes
// that m.needed adds up.
func (m *commandMemory) tryAdd(count *int, bytes int) bool {
	*count += bytes
	if m.tryCover() {
		return true
	}
	*count -= bytes
	return false
}

// tryCover grows the reservation to the needed size, if the memory is free. Before AUTH, a client gets no part of the
// budget.
func (m *commandMemory) tryCover() bool {
	needed := m.needed()
	if needed <= m.reservation.Bytes() {
		return true
	}
	return m.conn.client.isTrusted() && m.reservation.TryGrow(needed)
}

// cover is like tryCover, but waits until other clients release memory. It first runs the connection's pipeline, which
// may free enough. If the wait fails, so does the pipeline, because later commands must not overtake the rejected one.
func (m *commandMemory) cover() bool {
	if m.tryCover() {
		return true
	}

	c := m.conn
	c.pipeline.run()
	c.output.flush()
	if !c.client.isTrusted() {
		return m.tryCover()
	}

	began := time.Now()
	timeout := c.timeLeft()
	if c.pipeline.hasFailed {
		timeout = 0 // the commands after a failure are rejected anyway
	}
	ok := m.reservation.Grow(c.ctx, m.needed(), timeout)
	c.timeWaited += time.Since(began)
	if !ok {
		c.pipeline.rejectLaterCommands(request.ErrOverloaded)
	}
	return ok
}

// ReserveCommand implements resp.Memory. After a failure, the caller must drop the command.
func (m *commandMemory) ReserveCommand(bytes int) bool {
	m.command = bytes
	if bytes <= maxBareCommand || m.cover() {
		return true
	}
	m.command = 0
	return false
}

// ReserveBuffer implements resp.Memory.
func (m *commandMemory) ReserveBuffer(bytes int, isRequired bool) bool {
	m.buffer = bytes
	if bytes == 0 || m.tryCover() {
		return true
	}
	if isRequired && m.cover() {
		return true
	}

	m.buffer = 0
	return false
}

// addToCommand reserves more memory for the command that has just been read, until its reply.
func (m *commandMemory) addToCommand(bytes int) error {
	if !m.ReserveCommand(m.command + bytes) {
		return request.ErrOverloaded
	}
	return nil
}

// takeShare returns how many bytes of values each of the given number of concurrent commands may read without response
// memory. A larger value costs a second read, so a connection that has recently seen one tries to reserve maxShare,
// which it keeps until shrink.
func (m *commandMemory) takeShare(commands int) int {
	const copies = 2 // a value needs room for one copy of itself, as in jobMemory.reserve
	if m.values == 0 && m.maxSharesLeft > 0 {
		m.maxSharesLeft--
		m.tryAdd(&m.values, copies*maxShare) // if this fails, the commands get minShare
	}
	return max(minShare, m.values/copies/commands)
}

// noteValues records the size of the values that a command held, in order to adapt the share.
func (m *commandMemory) noteValues(bytes int) {
	if minShare < bytes && bytes <= maxShare {
		m.maxSharesLeft = recentPipelines
	}
}

// shrink releases what is no longer needed. The pipeline must be empty.
func (m *commandMemory) shrink() {
	m.values = 0
	m.reservation.Shrink(m.needed())
}

// jobMemory accounts for the values and the reply of one job. Only its methods change the counts.
type jobMemory struct {
	server      *Server
	share       int                 // the job may hold this many bytes without a reservation
	held        int                 // the size of the job's values
	peak        int                 // the largest value of held
	reservation *budget.Reservation // nil while the job stays within its share
}

// reserve makes room for more bytes of values, and for one copy of them. The bytes are not counted until the job
// receives them and calls hold.
func (m *jobMemory) reserve(bytes int, limit timeLimit) error {
	limits := &m.server.requests.Limits
	needed := m.held + bytes
	if needed <= m.share {
		return nil
	}
	// One job may hold values up to half of the budget, because their copy takes the other half. Two of the largest
	// values are allowed regardless of the budget.
	if int64(needed) > max(limits.ResponseMemory/2, 2*limits.MaxValueBytes) {
		return errTooLarge
	}

	if m.reservation == nil {
		m.reservation = m.server.requests.ResponseMemory.NewReservation()
	}
	withCopy := 2 * needed
	if m.reservation.TryGrow(withCopy) {
		return nil
	}
	if limit.mayWait && limit.call.Reserve(m.reservation, withCopy, limit.left()) {
		return nil
	}
	return request.ErrOverloaded
}

// reserveEach returns the size up to which each of many values may be read before their sizes are known. It takes only
// free memory, because the values may all be small. At worst, the first read returns little more than their sizes.
func (m *jobMemory) reserveEach(count int) (size int) {
	const smallestLimit = request.SizeOnly + 1 // SizeOnly itself would mean that the value is not needed
	withinShare := max(smallestLimit, (m.share-m.held)/count)
	for size = minShare; size > withinShare; size /= 4 {
		if m.reserve(count*size, noWait) == nil {
			return size
		}
	}
	return withinShare
}

// hold counts more bytes of values, and reserves what is missing.
func (m *jobMemory) hold(bytes int, limit timeLimit) error {
	if err := m.reserve(bytes, limit); err != nil {
		return err
	}
	m.held += bytes
	m.peak = max(m.peak, m.held)
	return nil
}

// dropTo stops counting the values that the job has dropped, so that it holds the given bytes. It keeps the reservation
// for the values that replace them.
func (m *jobMemory) dropTo(bytes int) { m.held = bytes }

// holdReply counts a reply of the given size, which may contain the same value many times. The few bytes of framing
// around a value are free, because readers that had filled the budget would otherwise wait for each other.
func (m *jobMemory) holdReply(size int, limit timeLimit) error {
	return m.hold(m.missingForReply(size), limit)
}

// missingForReply returns how many more bytes the job must hold for a reply of the given size.
func (m *jobMemory) missingForReply(size int) int { return max(0, size-m.held-minShare) }

// shrinkTo releases what a finished job does not need for its reply.
func (m *jobMemory) shrinkTo(reply *resp.Reply) {
	if m.reservation == nil {
		return
	}
	if size := reply.Footprint(); size > minShare {
		m.reservation.Shrink(max(size, m.held)) // values that were read together may share one buffer
		return
	}
	reply.Detach() // a small reply takes copies of its bytes, so that the values can be freed
	m.release()
}

func (m *jobMemory) release() {
	m.reservation.Release()
	m.reservation = nil
	m.held = 0
}

// timeLimit is the time available for one step of a job. It lets the leader of a group (see group.go) run another job
// within the leader's own deadline.
type timeLimit struct {
	call    *request.Call
	kept    time.Duration // the part of the call's time that is kept for later steps
	mayWait bool          // the step may wait for memory
}

// noWait is the limit of a step that takes memory only if it is free.
var noWait timeLimit

// ownTime returns the limit of a job that runs for itself.
func ownTime(call *request.Call) timeLimit { return timeLimit{call: call, mayWait: true} }

// followerTime returns the limit for a job that runs in the call of a leader. Such a follower never waits for memory,
// because the rest of the group would hold theirs in the meantime. It may use only a quarter of the remaining time, so
// that a slow script or transaction leaves enough for the commit.
func followerTime(leader *request.Call) timeLimit {
	forCommit := leader.TimeLeft() * 3 / 4
	return timeLimit{call: leader, kept: forCommit}
}

func (l timeLimit) left() time.Duration { return l.call.TimeLeft() - l.kept }

// maxDecodedBytes limits a decodedCache. It is enough for the collection with the most elements.
const maxDecodedBytes = 16 << 20

// decodedCache accounts for the collections that stay decoded between the commands of a transaction or a script.
// Without it, each SADD of a transaction would decode and encode the whole set. It takes only memory that is free, so a
// shortage makes the commands slower, but never makes them wait.
type decodedCache struct {
	server      *Server
	reservation *budget.Reservation // nil until the size exceeds minShare
	sizes       map[*value]int
	bytes       int // the sum of sizes
}

// update accounts for the values that a command has just used, and encodes those for which there is no memory.
func (c *decodedCache) update(values []*value) {
	for _, v := range values {
		c.bytes -= c.sizes[v]
		delete(c.sizes, v)
		if v.decoded == nil {
			continue
		}

		size := v.decoded.Footprint()
		if !c.reserve(c.bytes + size) {
			v.encode()
			continue
		}
		if c.sizes == nil {
			c.sizes = map[*value]int{}
		}
		c.sizes[v] = size
		c.bytes += size
	}
}

func (c *decodedCache) reserve(bytes int) bool {
	if bytes <= minShare { // a job may hold this much without a reservation
		return true
	}
	if c.reservation == nil {
		c.reservation = c.server.requests.ResponseMemory.NewReservation()
	}
	return bytes <= maxDecodedBytes && c.reservation.TryGrow(bytes)
}

// flush encodes all collections, and releases their memory.
func (c *decodedCache) flush() {
	for v := range c.sizes {
		v.encode()
	}
	c.release()
}

// release frees the memory without encoding the collections, for a job that discards its values.
func (c *decodedCache) release() {
	c.reservation.Release()
	*c = decodedCache{server: c.server}
}

// replyMemory accounts for the reply of a command without keys, until the reply is encoded. A command calls hold before
// it builds a reply that can exceed both minShare and its own arguments.
type replyMemory struct {
	conn        *conn
	reservation *budget.Reservation
	held        int
}

// hold reserves memory for more bytes of the reply.
func (m *replyMemory) hold(bytes int) error {
	if err := m.reserve(bytes); err != nil {
		return err
	}
	m.held += bytes
	return nil
}

// setHeld records the size of a reply that is already built, and reserves the memory for it.
func (m *replyMemory) setHeld(bytes int) error {
	m.held = bytes
	return m.reserve(0)
}

// reserve makes room for temporary bytes in addition to the reply.
func (m *replyMemory) reserve(bytes int) error {
	c := m.conn
	needed := m.held + bytes
	if needed <= minShare { // a command may hold this much without a reservation
		return nil
	}

	c.output.flushLarge() // otherwise the connection could wait for the memory of its own buffer
	if !m.reservation.Grow(c.ctx, needed, c.timeLeft()) {
		return request.ErrOverloaded
	}
	return nil
}

// shrinkTo releases what a finished reply does not need, and reports whether any memory remains reserved.
func (m *replyMemory) shrinkTo(reply *resp.Reply) bool {
	if m.reservation.Bytes() == 0 {
		return false
	}
	m.held = reply.Footprint()
	m.reservation.Shrink(m.held)
	return true
}

func (m *replyMemory) release() {
	m.held = 0
	m.reservation.Release()
}
