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

// planExists parses EXISTS and TOUCH. They are the same, because Holdfast evicts nothing and keeps no access times.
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

// timeUnit describes how a command counts time.
type timeUnit struct {
	milliseconds int64
	isAbsolute   bool // the time counts from 1970, by the cluster time
}

var (
	seconds          = timeUnit{milliseconds: 1000}
	milliseconds     = timeUnit{milliseconds: 1}
	unixSeconds      = timeUnit{milliseconds: 1000, isAbsolute: true}
	unixMilliseconds = timeUnit{milliseconds: 1, isAbsolute: true}

	// timeUnits maps the options of SET to their units.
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

// parsePositive is like parse, but rejects a number below 1.
func (u timeUnit) parsePositive(arg []byte, r *invocation) (time.Duration, error) {
	if n, ok := resp.ParseInt(arg); ok && n <= 0 {
		return 0, invalidExpiry(r.name)
	}
	return u.parse(arg, r)
}

func invalidExpiry(command string) replyError {
	return replyError("ERR invalid expire time in '" + command + "' command")
}

// TTL and its relatives reply with these numbers when there is no expiry to report.
const (
	ttlOfPersistentKey = -1
	ttlOfMissingKey    = -2
)

// planTTL parses the commands that return an expiry.
func (u timeUnit) planTTL(r invocation) (plan, error) {
	clock := r.clock
	return inspecting(func(v []*value) resp.Reply {
		n := v[0].ttl.Milliseconds()
		switch {
		case !v[0].exists:
			return resp.Int(ttlOfMissingKey)
		case v[0].ttl == noTTL:
			return resp.Int(ttlOfPersistentKey)
		case u.isAbsolute:
			n += clock.Now().UnixMilli()
		}
		return resp.Int((n + u.milliseconds/2) / u.milliseconds)
	}), nil
}

// releasingTTL is the TTL below which EXPIRE counts as the release of a lock, because the key may expire before the
// earlier writes commit. A longer TTL outlasts a failover. If every EXPIRE counted, the pipelines of rate limiters
// would take up to five times as long.
const releasingTTL = 10 * time.Second

// expireOptions are the conditions of EXPIRE and its relatives.
type expireOptions struct{ nx, xx, gt, lt bool }

func parseExpireOptions(args [][]byte) (o expireOptions, err error) {
	for _, option := range args {
		switch {
		case is(option, "nx"):
			o.nx = true
		case is(option, "xx"):
			o.xx = true
		case is(option, "gt"):
			o.gt = true
		case is(option, "lt"):
			o.lt = true
		default:
			return o, replyError(fmt.Sprintf("ERR Unsupported option %.128s", option))
		}
	}

	compares := o.gt || o.lt
	switch {
	case o.nx && (o.xx || compares):
		return o, replyError("ERR NX and XX, GT or LT options at the same time are not compatible")
	case o.gt && o.lt:
		return o, replyError("ERR GT and LT options at the same time are not compatible")
	}
	return o, nil
}

// allow reports whether the current TTL may be replaced by the next one. A missing TTL counts as infinite.
func (o expireOptions) allow(current, next time.Duration) bool {
	switch {
	case current == noTTL:
		return !o.xx && !o.gt
	case o.gt:
		return next > current
	case o.lt:
		return next < current
	}
	return !o.nx
}

// planExpire parses the commands that set an expiry.
func (u timeUnit) planExpire(r invocation) (plan, error) {
	options, err := parseExpireOptions(r.args[3:])
	if err != nil {
		return plan{}, err
	}
	ttl, err := u.parse(r.args[2], &r)
	if err != nil {
		return plan{}, err
	}

	var order flags
	if !options.gt && ttl < releasingTTL {
		order = releases
	}

	// Without options, the primary can evaluate the command by itself.
	if len(r.args) == 3 {
		op := transaction.Op{Action: transaction.Touch, Key: r.keys[0], TTL: ttl}
		if ttl == 0 {
			op.Action = transaction.Delete
		}
		checks := []transaction.Check{{Key: op.Key, Condition: transaction.Exists}}
		return writing(checks, []transaction.Op{op}, oneIfApplied).ordered(order), nil
	}

	return modifying(func(values []*value) resp.Reply {
		v := values[0]
		if !v.exists || !options.allow(v.ttl, ttl) {
			return resp.Int(0)
		}
		v.expireIn(ttl)
		return resp.Int(1)
	}).ordered(order), nil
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
