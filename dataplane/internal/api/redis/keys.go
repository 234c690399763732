package redis

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// planDel parses DEL and UNLINK. A key that the caller may not read counts as deleted.
func planDel(r invocation) (plan, error) {
	_, distinct := newCopies(r.keys)
	ops := make([]transaction.Op, len(distinct))
	isHidden := make([]bool, len(distinct))
	for i, v := range distinct {
		ops[i] = transaction.Op{Action: transaction.Delete, Key: v.key}
		isHidden[i] = !r.mayRead(v.key)
	}
	p := writing(nil, ops, func(result *transaction.Result) resp.Reply {
		deleted := 0
		for i := range result.Operations {
			if result.Operations[i].Existed || isHidden[i] {
				deleted++
			}
		}
		return resp.Int(deleted)
	})
	p.hidesAbsence = slices.Contains(isHidden, true)
	return p, nil
}

// planExists parses EXISTS and TOUCH: Holdfast evicts nothing, so it has no time of last access.
func planExists(invocation) (plan, error) {
	return inspecting(func(values []*value) resp.Reply {
		found := 0
		for _, v := range values {
			if v.exists {
				found++
			}
		}
		return resp.Int(found)
	}), nil
}

func planType(invocation) (plan, error) {
	return inspecting(func(v []*value) resp.Reply {
		if !v[0].exists {
			return resp.Status("none")
		}
		return resp.Status(typeName(v[0].format))
	}), nil
}

// planMemoryUsage returns the size of a key and its value. The size is exact, so SAMPLES changes nothing.
func planMemoryUsage(r invocation) (plan, error) {
	for option := range slices.Chunk(r.args[3:], 2) {
		if len(option) == 1 || !is(option[0], "samples") {
			return plan{}, errSyntax
		}
		if _, err := parseCount(option[1], errSyntax); err != nil {
			return plan{}, err
		}
	}
	return inspecting(func(v []*value) resp.Reply {
		if !v[0].exists {
			return resp.Null
		}
		v[0].encode()
		return resp.Int(len(r.keys[0]) + len(v[0].data) + v[0].omittedSize)
	}), nil
}

// planRename parses RENAME and RENAMENX.
func planRename(r invocation) (plan, error) {
	mayReplace := r.name == "rename"
	return modifying(func(v []*value) resp.Reply {
		from, to := v[0], v[1]
		if !from.exists {
			return resp.Error("ERR no such key")
		}
		if to.exists && !mayReplace {
			return resp.Int(0)
		}
		if from != to {
			to.copyFrom(from)
			from.remove()
		}
		if !mayReplace {
			return resp.Int(1)
		}
		return resp.OK
	}), nil
}

// timeUnit says how a command counts time.
type timeUnit struct {
	milliseconds int64
	isAbsolute   bool // the time counts from 1970, by the cluster time
}

var (
	seconds, milliseconds = timeUnit{1000, false}, timeUnit{1, false}
	unixSeconds           = timeUnit{1000, true}
	unixMilliseconds      = timeUnit{1, true}
	// timeUnits has the units of the options of SET.
	timeUnits = map[string]timeUnit{"ex": seconds, "px": milliseconds, "exat": unixSeconds, "pxat": unixMilliseconds}
)

// parse returns the time until an expiry, in whole milliseconds. The result is zero if the expiry has passed.
func (u timeUnit) parse(arg []byte, r *invocation) (time.Duration, error) {
	n, err := parseInt(arg)
	if err != nil {
		return 0, err
	}
	if n > math.MaxInt64/u.milliseconds || n < math.MinInt64/u.milliseconds {
		return 0, invalidExpiry(r.name)
	}
	n = max(0, n*u.milliseconds)
	if u.isAbsolute {
		n = max(0, n-r.clock.Now().UnixMilli())
	}
	if n > request.MaxTTL.Milliseconds() {
		if !u.isAbsolute && n > math.MaxInt64-r.clock.Now().UnixMilli() {
			return 0, invalidExpiry(r.name)
		}
		return 0, overLimit("invalid expire time in '" + r.name + "' command: a value may expire in at most ten years")
	}
	return time.Duration(n) * time.Millisecond, nil
}

// parsePositive is parse for the commands that reject a number below 1.
func (u timeUnit) parsePositive(arg []byte, r *invocation) (time.Duration, error) {
	if n, ok := resp.ParseInt(arg); ok && n <= 0 {
		return 0, invalidExpiry(r.name)
	}
	return u.parse(arg, r)
}

func invalidExpiry(command string) replyError {
	return replyError("ERR invalid expire time in '" + command + "' command")
}

// planTTL parses the commands that return an expiry.
func (u timeUnit) planTTL(r invocation) (plan, error) {
	clock := r.clock
	return inspecting(func(v []*value) resp.Reply {
		n := v[0].ttl.Milliseconds()
		switch {
		case !v[0].exists:
			return resp.Int(-2)
		case v[0].ttl == noTTL:
			return resp.Int(-1)
		case u.isAbsolute:
			n += clock.Now().UnixMilli()
		}
		return resp.Int((n + u.milliseconds/2) / u.milliseconds)
	}), nil
}

// releasingTTL is the TTL below which EXPIRE counts as the release of a lock, because the key may expire before the
// earlier writes commit. A longer TTL outlasts a failover. If all counted, pipelines of rate limiters would take up to
// five times as long.
const releasingTTL = 10 * time.Second

// planExpire parses the commands that set an expiry.
func (u timeUnit) planExpire(r invocation) (plan, error) {
	var nx, xx, gt, lt bool
	for _, option := range r.args[3:] {
		switch {
		case is(option, "nx"):
			nx = true
		case is(option, "xx"):
			xx = true
		case is(option, "gt"):
			gt = true
		case is(option, "lt"):
			lt = true
		default:
			return plan{}, replyError(fmt.Sprintf("ERR Unsupported option %.128s", option))
		}
	}
	ttl, err := u.parse(r.args[2], &r)
	var order flags
	if !gt && ttl < releasingTTL {
		order = releases
	}
	switch {
	case nx && (xx || gt || lt):
		return plan{}, replyError("ERR NX and XX, GT or LT options at the same time are not compatible")
	case gt && lt:
		return plan{}, replyError("ERR GT and LT options at the same time are not compatible")
	case len(r.args) == 3:
		op := transaction.Op{Action: transaction.Touch, Key: r.keys[0], TTL: ttl}
		if ttl == 0 {
			op.Action = transaction.Delete
		}
		return writing([]transaction.Check{{Key: op.Key, Condition: transaction.Exists}}, []transaction.Op{op}, oneIfApplied).ordered(order), err
	}
	return modifying(func(values []*value) resp.Reply {
		v := values[0]
		expires := v.ttl != noTTL
		if !v.exists || (nx && expires) || (xx && !expires) || (gt && (!expires || ttl <= v.ttl)) || (lt && expires && ttl >= v.ttl) {
			return resp.Int(0)
		}
		v.expireIn(ttl)
		return resp.Int(1)
	}).ordered(order), err
}

func planPersist(invocation) (plan, error) {
	return modifying(func(v []*value) resp.Reply {
		if v[0].ttl == noTTL {
			return resp.Int(0)
		}
		v[0].setTTL(noTTL)
		return resp.Int(1)
	}), nil
}
