package redis

import (
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// forString makes a plan reject a collection. The primary compares values without their types, so a write becomes
// a function that this node runs on its copy of the key.
func (p plan) forString() plan {
	return plan{verbs: p.verbs, order: p.order, needsNoData: p.needsNoData, onCopies: func(v []*value) resp.Reply {
		if v[0].format.IsCollection() {
			return errWrongType.reply()
		}
		return p.apply(v, nil)
	}}
}

func planGet(invocation) (plan, error) {
	return reading(func(v []*value) resp.Reply { return v[0].reply() }), nil
}

func planMGet(invocation) (plan, error) {
	return reading(func(values []*value) resp.Reply {
		items := make([]resp.Reply, len(values))
		for i, v := range values {
			if !v.format.IsCollection() { // as in Redis, MGET returns null for another type
				items[i] = v.reply()
			}
		}
		return resp.Array(items...)
	}), nil
}

func planStrLen(invocation) (plan, error) {
	length := func(v []*value) resp.Reply { return resp.Int(len(v[0].data) + v[0].omittedSize) }
	return inspecting(length).forString(), nil
}

func planGetRange(r invocation) (plan, error) {
	start, end, err := parseIntPair(r.args[2:])
	if err != nil {
		return plan{}, err
	}

	return reading(func(v []*value) resp.Reply {
		size := int64(len(v[0].data))
		position := func(n int64) int64 {
			if n < 0 {
				return max(0, size+n)
			}
			return n
		}

		first, last := position(start), min(position(end), size-1)
		isReversed := end < start && start < 0 // clamping both to 0 would hide that
		if first > last || isReversed {
			return resp.Bytes(nil)
		}
		return clonedReply(v[0].data[first : last+1])
	}).forString(), nil
}

func okOrNull(r *transaction.Result) resp.Reply {
	if r.FailedCheck != transaction.NoFailedCheck {
		return resp.Null
	}
	return resp.OK
}

func oneIfApplied(r *transaction.Result) resp.Reply {
	return resp.Bool(r.FailedCheck == transaction.NoFailedCheck)
}

func planDelIfEq(r invocation) (plan, error) {
	check := transaction.Check{Key: r.keys[0], Condition: transaction.HasValue, Value: r.args[2]}
	op := transaction.Op{Action: transaction.Delete, Key: r.keys[0]}
	return writing([]transaction.Check{check}, []transaction.Op{op}, oneIfApplied).forString(), nil
}

func planGetDel(invocation) (plan, error) {
	return modifying(func(v []*value) resp.Reply {
		old := v[0].reply()
		if v[0].exists {
			v[0].remove()
		}
		return old
	}).forString(), nil
}

func planGetEx(r invocation) (plan, error) {
	o, err := parseSetOptions(r.args[2:], "persist", "ex", "px", "exat", "pxat")
	if err != nil {
		return plan{}, err
	}
	if o.expiry == "" {
		return planGet(r)
	}
	if o.expiry == "persist" {
		return modifying(getAndPersist).forString().ordered(observes), nil
	}

	ttl, err := timeUnits[o.expiry].parsePositive(o.expiryArg, &r)
	if err != nil {
		return plan{}, err
	}
	return modifying(func(v []*value) resp.Reply {
		old := v[0].reply()
		if v[0].exists {
			v[0].expireIn(ttl)
		}
		return old
	}).forString().ordered(releases), nil // a shorter TTL may end before the earlier writes commit
}

func getAndPersist(v []*value) resp.Reply {
	old := v[0].reply()
	if v[0].ttl != noTTL {
		v[0].setTTL(noTTL)
	}
	return old
}

// changingPart returns the plan of a command that changes a part of a value.
func changingPart(change func(*value) resp.Reply) plan {
	return modifying(func(v []*value) resp.Reply {
		if v[0].format.ContentEncoding() != "" {
			return errEncoded.reply()
		}
		return change(v[0])
	}).forString()
}

func valueTooLarge(limit int) unsupportedError {
	return overLimit("string exceeds maximum allowed size: a value may have " + strconv.Itoa(limit) + " bytes")
}

func planAppend(r invocation) (plan, error) {
	return changingPart(func(v *value) resp.Reply {
		if len(v.data)+len(r.args[2]) > r.maxValue {
			return valueTooLarge(r.maxValue).reply()
		}
		v.setData(append(v.data, r.args[2]...))
		return resp.Int(len(v.data))
	}), nil
}

// maxRedisString is the size above which Redis rejects a string too.
const maxRedisString = 512 << 20

func planSetRange(r invocation) (plan, error) {
	offset, err := parseInt(r.args[2])
	if err != nil {
		return plan{}, err
	}

	// The errors for the size are replies of the plan, so that a wrong type is reported first.
	part := r.args[3]
	switch {
	case offset < 0:
		return plan{}, replyError("ERR offset is out of range")
	case len(part) == 0:
		return changingPart(func(v *value) resp.Reply { return resp.Int(len(v.data)) }), nil
	case offset > int64(maxRedisString-len(part)): // unlike a limit of Holdfast, this error aborts no transaction
		return changingPart(func(*value) resp.Reply { return resp.Error("ERR " + valueTooLarge(r.maxValue).text) }), nil
	case offset > int64(r.maxValue-len(part)):
		return changingPart(func(*value) resp.Reply { return valueTooLarge(r.maxValue).reply() }), nil
	}

	end := int(offset) + len(part)
	p := changingPart(func(v *value) resp.Reply {
		data := make([]byte, max(len(v.data), end))
		copy(data, v.data)
		copy(data[offset:], part)
		v.setData(data)
		return resp.Int(len(data))
	})
	p.growth = end
	return p, nil
}
