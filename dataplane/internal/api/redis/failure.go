package redis

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// Error messages refer to these documentation pages.
const (
	docsPage     = "docs/use/redis.md"
	commandsPage = "docs/reference/redis-commands.md"
)

// replyError is an error whose text is sent as the reply. Clients compare these texts, so they match those of Redis.
// For a condition that does not exist in Redis, use an unsupportedError.
type replyError string

func (e replyError) Error() string { return string(e) }

func (e replyError) reply() resp.Reply { return resp.Error(string(e)) }

const (
	errSyntax       replyError = "ERR syntax error"
	errNotAnInteger replyError = "ERR value is not an integer or out of range"
	errOverflow     replyError = "ERR increment or decrement would overflow"
	errNotAFloat    replyError = "ERR value is not a valid float"
	errTooFewKeys   replyError = "ERR Number of keys can't be greater than number of args"
	errWrongType    replyError = "WRONGTYPE Operation against a key holding the wrong kind of value"
	errCrossSlot    replyError = "CROSSSLOT Keys in request don't hash to the same slot; " +
		"give them one {hash tag}, or use a standalone client"
)

var (
	errEncoded  = overLimit("the value has a Content-Encoding, so it can only be replaced as a whole")
	errTooLarge = overLimit("the values are too large for one command or transaction; " +
		"use fewer keys. Nothing was applied")

	errEarlierFailure = request.NewUnavailable(
		"an earlier command of the pipeline has failed; this one was not applied")
	errConflict     = request.NewUnavailable("other clients changed the keys repeatedly; nothing was applied")
	errQueueTimeout = request.NewUnavailable("earlier commands for the same keys took too long; nothing was applied")
	errSlowCommands = request.NewUnavailable(
		"the commands of the transaction have not finished in time; nothing was applied")

	errPartial = &request.Error{
		Kind:   request.KindOutcomeUnknown,
		Detail: "some keys may have been changed, and others not; read them to find out",
	}
)

// failed returns e as an error. It avoids wrapping a nil pointer in an interface, which would not compare equal to nil.
func failed(e *request.Error) error {
	if e == nil {
		return nil
	}
	return e
}

// denied converts a session's error into a request error. It returns nil for nil.
func denied(err error) error { return failed(request.AccessError(err)) }

// isRetryable reports whether a command was not applied, and may succeed soon.
func isRetryable(err error) bool {
	kind := request.KindOf(err)
	return kind == request.KindOverloaded || kind == request.KindUnavailable || kind == request.KindRateLimited
}

// errorCodes maps each kind of error to the first word of its reply.
var errorCodes = map[request.Kind]string{
	request.KindUnauthenticated:  "NOAUTH ",
	request.KindPermissionDenied: "NOPERM ",
	request.KindOverloaded:       "TRYAGAIN ",
	request.KindRateLimited:      "TRYAGAIN ",
	request.KindUnavailable:      "TRYAGAIN ",
	request.KindOutcomeUnknown:   "OUTCOMEUNKNOWN ",
	request.KindDiskFull:         "OOM ",
}

// errorReply returns the reply for a failed command, whose keys are in slot. If the client may retry the command, the
// later ones of its pipeline are rejected.
func (c *conn) errorReply(err error, slot int) resp.Reply {
	if isRetryable(err) && !c.isCompletingExec() {
		c.pipeline.rejectLaterCommands(err)
	}
	return c.safeReply(err, slot)
}

// safeReply returns the reply for an error. For a retryable one, it chooses the reply that makes clients retry safely.
func (c *conn) safeReply(err error, slot int) resp.Reply {
	c.countUnsupported(err)
	if c.client.session.IsSubject() {
		err = withoutReason(err)
	}

	if !isRetryable(err) {
		return codedReply(err)
	}
	if c.isCompletingExec() { // a retry would apply the transaction again
		return resp.Error("ERR the transaction is committed, but the node could not run this command; " +
			"send it outside MULTI")
	}

	if c.server.requests.ServesNoKey() {
		c.stopReading() // a retry on this connection would fail too
	}

	// Not all cluster clients retry after TRYAGAIN, but all of them follow MOVED. A caller over its rate limit must
	// slow down instead, and a redirection would hide the reason from it.
	mayRedirect := c.port == ClusterPort && request.KindOf(err) != request.KindRateLimited
	if mayRedirect && slot != severalSlots && c.multi.allowsMoved() {
		if addr := c.server.otherAddr(slot); addr != "" {
			return moved(slot, addr).reply()
		}
	}

	if c.pipeline.isFirstOfWrites() { // after TRYAGAIN, go-redis would retry the whole pipeline
		return resp.Error("NOTAPPLIED " + err.Error())
	}
	return codedReply(err)
}

// codedReply returns the text of an error, preceded by the code for its kind if it has one.
func codedReply(err error) resp.Reply {
	return resp.Error(errorCodes[request.KindOf(err)] + err.Error())
}

// errorReplyWithoutMoved returns the reply for a failed command that belongs to no slot, and so cannot be redirected.
func (c *conn) errorReplyWithoutMoved(failure error) resp.Reply {
	return c.errorReply(failure, severalSlots)
}
