package redis

import (
	"errors"
	"net/http"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// page is the document that errors name.
const page = "docs/use/redis.md"

// replyError is an error with the text of its reply. Clients compare such texts, so they are those of Redis
// wherever Redis has the error.
type replyError string

// Error implements error.
func (e replyError) Error() string { return string(e) }

func (e replyError) reply() resp.Reply { return resp.Error(string(e)) }

const (
	errSyntax       replyError = "ERR syntax error"
	errNotAnInteger replyError = "ERR value is not an integer or out of range"
	errOverflow     replyError = "ERR increment or decrement would overflow"
	errNotAFloat    replyError = "ERR value is not a valid float"
	errEncoded      replyError = "ERR the value has a Content-Encoding, so it can only be replaced as a whole"
	errCrossSlot    replyError = "CROSSSLOT Keys in request don't hash to the same slot; give them one {hash tag}"
	// pipelineHint follows errCrossSlot for a MULTI without WATCH, which is the default pipeline of redis-py.
	pipelineHint   replyError = ". With redis-py, use pipeline(transaction=False) if you need no transaction"
	errTooManyKeys replyError = "ERR an atomic command or a transaction may have 128 keys; nothing was applied"
	errTooLarge    replyError = "ERR the values are too large for one command or transaction; use fewer keys. Nothing was applied"
)

// failure is what the gateway, or the authorizer, has answered in place of a result. It has the status of HTTP.
type failure struct{ *httpguard.Refusal }

// Error implements error.
func (f failure) Error() string { return f.Detail }

var (
	errNoMemory      = failure{&httpguard.Refusal{Status: http.StatusTooManyRequests}}
	errBehindFailure = unavailable("an earlier command of the pipeline has failed; this one was not applied")
	errConflict      = unavailable("other clients changed the keys again and again; nothing was applied")
	errPartial       = failure{&httpguard.Refusal{Status: http.StatusGatewayTimeout, Detail: "some keys may have been changed, and others not; read them to find out"}}
)

func unavailable(detail string) failure {
	return failure{&httpguard.Refusal{Status: http.StatusServiceUnavailable, Detail: detail}}
}

// failed returns the error for a refusal of the gateway, or nil.
func failed(r *httpguard.Refusal) error {
	if r == nil {
		return nil
	}
	return failure{r}
}

// denied returns the error for an error of a session, or nil.
func denied(err error) error {
	if err == nil {
		return nil
	}
	return failure{httpaccess.RefusalOf(err)}
}

// statusOf returns the status of a failure, or 0 for other errors.
func statusOf(err error) int {
	if f, ok := errors.AsType[failure](err); ok {
		return f.Status
	}
	return 0
}

// isRetryable reports whether a command was not applied, and may succeed soon.
func isRetryable(err error) bool {
	return statusOf(err) == http.StatusTooManyRequests || statusOf(err) == http.StatusServiceUnavailable
}

// errorCodes has the first word of the reply for each status.
var errorCodes = map[int]string{
	http.StatusUnauthorized:        "NOAUTH ",
	http.StatusForbidden:           "NOPERM ",
	http.StatusTooManyRequests:     "TRYAGAIN ",
	http.StatusServiceUnavailable:  "TRYAGAIN ",
	http.StatusGatewayTimeout:      "OUTCOMEUNKNOWN ",
	http.StatusInsufficientStorage: "OOM ",
}

// errorReply returns the reply for the error of a command for a slot. Not all clients of a cluster repeat a command
// after TRYAGAIN, but all follow MOVED.
func (c *conn) errorReply(err error, slot int) resp.Reply {
	c.pipeline.hasFailed = c.pipeline.hasFailed || isRetryable(err)
	if c.port == ClusterPort && slot != severalSlots && isRetryable(err) && len(c.multi.watched) == 0 {
		if addr := c.server.otherAddr(slot); addr != "" {
			return moved(slot, addr).reply()
		}
	}
	status := statusOf(err)
	text := err.Error()
	if status == http.StatusTooManyRequests { // the text of HTTP names a header
		text = "a node is short of memory; nothing was applied"
	}
	if isRetryable(err) && c.pipeline.isFirstOfWrites() { // after TRYAGAIN, go-redis would send the whole pipeline again
		return resp.Error("NOTAPPLIED " + text)
	}
	return resp.Error(errorCodes[status] + text)
}
