package redis

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// Some client libraries resend a command, or a whole pipeline, when their timeout passes. The node cannot tell the copy
// from a new command, and would apply both. No library resends a write that may have been applied once it has its
// reply, so the node replies before that timeout, with an error if necessary. The node learns the library from CLIENT
// SETINFO, and assumes its default timeout unless --redis-timeout is set.

// A resender is a client library that resends writes after a timeout, with its default settings.
type resender struct {
	library           string // the name in CLIENT SETINFO
	since             [2]int // the first major and minor version to which the entry applies
	timeout           time.Duration
	onlyAtClusterPort bool
	isPerPipeline     bool // the timeout covers all replies of a pipeline, and does not begin again with each
}

// resenders lists the versions of a library from the newest to the oldest. These libraries need no entry, or can have
// none:
//
//   - ioredis, phpredis, Predis, redis-cli and redis-py before 8 wait for a minute or without a limit.
//   - node-redis, StackExchange.Redis and redis-client resend nothing after a timeout, and rueidis resends only reads.
//   - redis-rb 4 resends after 5 s and redis-rb 5 after 1 s, but neither sends its name.
var resenders = []resender{
	{library: "go-redis", since: [2]int{9, 22}, timeout: 5 * time.Second, isPerPipeline: true},
	{library: "go-redis", timeout: 3 * time.Second, isPerPipeline: true},
	{library: "jedis", timeout: 2 * time.Second, onlyAtClusterPort: true},
	{library: "redis-py", since: [2]int{8, 0}, timeout: 5 * time.Second},
	{library: "redis-rb", timeout: time.Second},
}

const (
	// replyMargin is the part of a client's timeout that is left for the network.
	replyMargin = 100 * time.Millisecond
	// longPipeline is the number of commands from which a pipeline may take several rounds.
	longPipeline = usualRound
	// drainInterval is how often a long pipeline moves its input to the backlog.
	drainInterval = 100 * time.Millisecond
	// minIdleTime is how long a read must take to show that the socket was empty.
	minIdleTime = time.Millisecond
	// minContinuationBytes is less than a packet or a record of TLS in the middle of a long pipeline.
	minContinuationBytes = 512
)

var errPipelineTooLong = request.NewUnavailable(
	"the pipeline would outlast the client's timeout; this command was not applied")

// findResender returns the entry for the client's library, or nil.
func (c *conn) findResender() *resender {
	if c.server.limits.IsTimeoutExplicit {
		return nil
	}

	library, _, _ := strings.Cut(c.client.library, "(") // frameworks add their name, as in jedis(spring-data-redis_v4)
	var version [2]int
	_, _ = fmt.Sscanf(c.client.libraryVersion, "%d.%d", &version[0], &version[1]) // an unknown version counts as old

	for i := range resenders {
		r := &resenders[i]
		isAtPort := !r.onlyAtClusterPort || c.port == ClusterPort
		if r.library == library && slices.Compare(version[:], r.since[:]) >= 0 && isAtPort {
			return r
		}
	}
	return nil
}

// A resendGuard follows the pipeline that a resender is waiting for, which may be a single command. The client would
// resend all of it, so a read before or after a write must be answered in time too.
type resendGuard struct {
	*resender // nil for all other clients

	commands  int
	bytes     int // about the size of those commands
	hasWrites bool
	hasCounts bool      // see isCounting
	drainedAt time.Time // when the socket was last known to be empty
	sentAfter time.Time // the client has sent its latest input after this time

	bytesAtEnd    int           // the value of bytes when all commands last had their replies
	rejectionTime time.Duration // see reserveRejectionTime
}

// isCounting reports whether a command adds to a number or takes an item away. Only pipelines with such commands are
// cut short. The others may be bulk loads, whose client often has a longer timeout than the node can know.
func (cmd *command) isCounting() bool {
	switch cmd.name {
	case "incr", "incrby", "incrbyfloat", "decr", "decrby", "hincrby", "hincrbyfloat", "zincrby",
		"getdel", "lpop", "rpop", "lmpop", "lmove", "rpoplpush", "spop", "zpopmin", "zpopmax", "zmpop":
		return true
	}
	return false
}

func (g *resendGuard) isLong() bool { return g.commands >= longPipeline }

// hasDeadline reports whether the pipeline as a whole must end within the client's timeout.
func (g *resendGuard) hasDeadline() bool { return g.isPerPipeline && g.hasCounts && g.commands > 1 }

// admit records a command, and rejects it if its pipeline has run out of time. The last tenth of the timeout is for the
// commands that are already running, and for the network.
func (g *resendGuard) admit(cmd *command, args [][]byte) error {
	if g.resender == nil {
		return nil
	}

	g.commands++
	for _, arg := range args {
		g.bytes += len(arg) + len("$0\r\n\r\n")
	}
	g.hasWrites = g.hasWrites || cmd.flags&writes != 0
	if cmd.isCounting() && !g.hasCounts {
		g.hasCounts = true
		if g.isLong() { // drainInput has not followed these commands, which may have been many pipelines without a pause
			g.drainedAt = time.Now()
			g.sentAfter = g.drainedAt
		}
	}

	if g.hasDeadline() && cmd.usesData() && time.Since(g.sentAfter) > g.timeout*9/10-g.rejectionTime {
		return errPipelineTooLong
	}
	return nil
}

// reserveRejectionTime sets aside the time for rejecting the commands in the backlog. It allows a quarter of the time
// that running them would take, so a pipeline that can finish at its present pace is not cut short.
func (g *resendGuard) reserveRejectionTime(backlogBytes int) {
	if g.resender == nil || !g.hasDeadline() {
		return
	}
	runningTime := float64(time.Since(g.sentAfter)) * float64(backlogBytes) / float64(g.bytes)
	g.rejectionTime = time.Duration(min(runningTime/4, float64(g.timeout*2/5)))
}

// timeout returns the time within which the current commands must be answered.
func (c *conn) timeout() time.Duration {
	timeout := c.server.limits.Timeout
	g := &c.resends
	if g.resender == nil {
		return timeout
	}

	hasUnknownCommands := g.isLong() || c.reader.IsInsideCommand()
	if g.hasWrites || hasUnknownCommands {
		timeout = min(timeout, g.timeout-replyMargin)
	}
	if g.hasDeadline() {
		end := g.timeout*19/20 - g.rejectionTime*3/4 // the last commands that admit accepts must still have time
		timeout = min(timeout, end-time.Since(g.sentAfter))
	}
	return timeout
}

// noteInput records a read of the socket that began at a time. isAtEnd means that all earlier commands were complete,
// and had their replies. In a long pipeline that also happens by chance, but then the next read need not wait, and
// many bytes have arrived since it last happened.
func (c *conn) noteInput(began time.Time, isAtEnd bool) {
	g := &c.resends
	now := time.Now()
	mayContinue := g.isLong() && g.bytes-g.bytesAtEnd >= minContinuationBytes
	if isAtEnd {
		g.bytesAtEnd = g.bytes
	}

	wasEmpty := now.Sub(began) >= minIdleTime || (isAtEnd && !mayContinue)
	if wasEmpty && isAtEnd && !c.multi.isOpen {
		*g = resendGuard{resender: g.resender}
	}
	if wasEmpty {
		g.drainedAt = now
	}
	g.sentAfter = g.drainedAt
}

// drainInput moves the rest of a long pipeline to the backlog, as far as memory is free. A resender has a timeout for
// writing too, and a full socket accepts nothing until the node has run a megabyte of commands. The arrival of the
// input also shows when the client's wait began, and tells a pipeline from a stream of commands that never pauses.
func (c *conn) drainInput() {
	g := &c.resends
	if g.resender == nil || !g.isLong() || time.Since(g.drainedAt) < drainInterval {
		return
	}
	if g.isPerPipeline && !g.hasCounts { // a bulk load needs the time that it gains while the client is still writing
		return
	}

	for {
		before := c.backlog.bytes
		hasRead, isFull := c.backlog.fill(onlyIfFree)
		if hasRead {
			g.sentAfter = g.drainedAt
		}
		if isFull {
			return
		}
		if c.backlog.bytes == before { // no more than a trickle is arriving
			g.drainedAt = time.Now()
			return
		}
	}
}
