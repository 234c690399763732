package redis

import (
	"bytes"
	"math"
	"math/big"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// forString makes a plan reject a collection. The primary compares values without their types, so a write becomes
// a function on copies.
func (p plan) forString() plan {
	return plan{verbs: p.verbs, order: p.order, needsNoData: p.needsNoData, onCopies: func(v []*value) resp.Reply {
		if v[0].format.IsCollection() {
			return errWrongType.reply()
		}
		return p.apply(v)
	}}
}

func planGet(invocation) (plan, error) {
	return reading(func(v []*value) resp.Reply { return v[0].reply() }), nil
}

func planMGet(invocation) (plan, error) {
	return reading(func(values []*value) resp.Reply {
		items := make([]resp.Reply, len(values))
		for i, v := range values {
			if !v.format.IsCollection() {
				items[i] = v.reply()
			}
		}
		return resp.Array(items...)
	}), nil
}

func planStrLen(invocation) (plan, error) {
	return inspecting(func(v []*value) resp.Reply { return resp.Int(len(v[0].data) + v[0].omittedSize) }).forString(), nil
}

func planGetRange(r invocation) (plan, error) {
	start, end, err := parseSpan(r.args[2:])
	return reading(func(v []*value) resp.Reply {
		size := int64(len(v[0].data))
		position := func(n int64) int64 {
			if n < 0 {
				return max(0, size+n)
			}
			return n
		}
		first, last := position(start), min(position(end), size-1)
		if first > last || (start < 0 && end < 0 && start > end) {
			return resp.Bytes(nil)
		}
		return copyOf(v[0].data[first : last+1])
	}).forString(), err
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

// setOptions are the options of SET and GETEX.
type setOptions struct {
	check      transaction.Check // without a condition if the command has none
	returnsOld bool
	expiry     string // the option that decides the expiry, or ""
	time       []byte
}

// parseSetOptions parses the options of a command that allows some of them. As in Redis, an option may repeat.
// As in Valkey, IFEQ may not.
func parseSetOptions(args [][]byte, allowed ...string) (o setOptions, err error) {
	for i := 0; i < len(args); i++ {
		at := slices.IndexFunc(allowed, func(name string) bool { return is(args[i], name) })
		if at < 0 {
			return o, errSyntax
		}
		name := allowed[at]
		var argument []byte
		if _, isTime := timeUnits[name]; isTime || name == "ifeq" {
			i++
			if i == len(args) {
				return o, errSyntax
			}
			argument = args[i]
		}
		switch condition, isCondition := setConditions[name]; {
		case name == "get":
			o.returnsOld = true
		case isCondition && (o.check.Condition == 0 || (o.check.Condition == condition && name != "ifeq")):
			o.check = transaction.Check{Condition: condition, Value: argument}
		case !isCondition && (o.expiry == "" || o.expiry == name):
			o.expiry = name
			o.time = argument
		default:
			return o, errSyntax
		}
	}
	return o, nil
}

var setConditions = map[string]transaction.Condition{"nx": transaction.Absent, "xx": transaction.Exists, "ifeq": transaction.HasValue}

func planSet(r invocation) (plan, error) {
	o, err := parseSetOptions(r.args[3:], "nx", "xx", "ifeq", "get", "keepttl", "ex", "px", "exat", "pxat")
	if err != nil {
		return plan{}, err
	}
	return o.plan(r, r.args[2], okOrNull)
}

func planSetNX(r invocation) (plan, error) {
	return setOptions{check: transaction.Check{Condition: transaction.Absent}}.plan(r, r.args[2], oneIfApplied)
}

func planGetSet(r invocation) (plan, error) {
	return setOptions{returnsOld: true}.plan(r, r.args[2], okOrNull)
}

// planSetEx returns the parser of SETEX or PSETEX.
func planSetEx(expiry string) func(invocation) (plan, error) {
	return func(r invocation) (plan, error) {
		return setOptions{expiry: expiry, time: r.args[2]}.plan(r, r.args[3], okOrNull)
	}
}

// plan returns the plan that sets a value with the options.
func (o setOptions) plan(r invocation, data []byte, replyTo func(*transaction.Result) resp.Reply) (plan, error) {
	op, err := o.operation(&r)
	if err != nil {
		return plan{}, err
	}
	op.Key = r.keys[0]
	if op.Action == transaction.Put {
		op.Value = data
	}
	var checks []transaction.Check
	o.check.Key = op.Key
	if o.check.Condition != 0 {
		checks = append(checks, o.check)
	}
	write := writing(checks, []transaction.Op{op}, replyTo)
	write.hidesAbsence = op.Action == transaction.Delete && !r.mayRead(op.Key)
	write.order = o.order(op.Action)
	if o.returnsOld {
		return withOldValue(write).ordered(write.order), nil
	}
	if o.check.Condition == transaction.HasValue {
		return write.forString(), nil
	}
	return write, nil
}

// operation returns the operation of the options, without a key and a value.
func (o setOptions) operation(r *invocation) (transaction.Op, error) {
	unit, ok := timeUnits[o.expiry]
	if !ok {
		return transaction.Op{Action: transaction.Put, KeepTTL: o.expiry == "keepttl"}, nil
	}
	ttl, err := unit.parsePositive(o.time, r)
	if ttl <= 0 { // the value has expired already
		return transaction.Op{Action: transaction.Delete}, err
	}
	return transaction.Op{Action: transaction.Put, TTL: ttl}, nil
}

// order returns what a SET can do to a lock. One that looks at the old value can swap "free" and "taken".
func (o setOptions) order(action transaction.Action) flags {
	switch {
	case o.check.Condition == transaction.Absent:
		return acquires
	case o.check.Condition != 0 || o.returnsOld:
		return locking
	case action == transaction.Delete:
		return releases
	}
	return 0
}

// withOldValue returns a plan that does a write, and replies with the value before it.
func withOldValue(write plan) plan {
	return modifying(func(v []*value) resp.Reply {
		old := v[0].reply()
		write.apply(v)
		return old
	}).forString()
}

// planMSet parses MSET and MSETNX.
func planMSet(r invocation) (plan, error) {
	if len(r.args)%2 == 0 {
		return plan{}, wrongArity(r.name)
	}
	put := transaction.Op{Action: transaction.Put}
	if r.name == "mset" {
		return setOptions{}.planAll(r, r.args[1:], put, okOrNull), nil
	}
	return setOptions{check: transaction.Check{Condition: transaction.Absent}}.planAll(r, r.args[1:], put, oneIfApplied), nil
}

// planAll returns the plan that applies an operation to pairs of keys and values. The last value of a duplicate key
// counts.
func (o setOptions) planAll(r invocation, pairs [][]byte, op transaction.Op, replyTo func(*transaction.Result) resp.Reply) plan {
	var checks []transaction.Check
	ops := make([]transaction.Op, 0, len(r.keys))
	isSet := make(map[string]bool, len(r.keys))
	for i, key := range slices.Backward(r.keys) {
		if isSet[string(key)] {
			continue
		}
		isSet[string(key)] = true
		op.Key = key
		if op.Action == transaction.Put {
			op.Value = pairs[2*i+1]
		}
		ops = append(ops, op)
		if o.check.Condition != 0 {
			checks = append(checks, transaction.Check{Key: key, Condition: o.check.Condition})
		}
	}
	p := writing(checks, ops, replyTo).ordered(o.order(op.Action))
	p.hidesAbsence = op.Action == transaction.Delete && slices.ContainsFunc(r.keys, func(key []byte) bool { return !r.mayRead(key) })
	return p
}

func planMSetEx(r invocation) (plan, error) {
	if count, ok := resp.ParseInt(r.args[1]); !ok || count < 1 || count > math.MaxInt32 {
		return plan{}, replyError("ERR invalid numkeys value or out of range")
	}
	if len(r.keys) == 0 {
		return plan{}, errSyntax
	}
	pairs := r.args[2:][:2*len(r.keys)]
	o, err := parseSetOptions(r.args[2+len(pairs):], "nx", "xx", "keepttl", "ex", "px", "exat", "pxat")
	if err != nil {
		return plan{}, err
	}
	op, err := o.operation(&r)
	return o.planAll(r, pairs, op, oneIfApplied), err
}

func planDelIfEq(r invocation) (plan, error) {
	check := transaction.Check{Key: r.keys[0], Condition: transaction.HasValue, Value: r.args[2]}
	return writing([]transaction.Check{check}, []transaction.Op{{Action: transaction.Delete, Key: r.keys[0]}}, oneIfApplied).forString(), nil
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
	order := observes
	var ttl time.Duration
	unit, expires := timeUnits[o.expiry]
	if expires {
		order = releases // a shorter TTL may end before the earlier writes commit
		ttl, err = unit.parsePositive(o.time, &r)
	}
	return modifying(func(v []*value) resp.Reply {
		old := v[0].reply()
		if expires && v[0].exists {
			v[0].expireIn(ttl)
		} else if v[0].ttl != noTTL {
			v[0].setTTL(noTTL)
		}
		return old
	}).forString().ordered(order), err
}

// planIncrement returns the parser of INCR and INCRBY, or of DECR and DECRBY.
func planIncrement(sign int64) func(invocation) (plan, error) {
	return func(r invocation) (p plan, err error) {
		delta := int64(1)
		if len(r.args) > 2 {
			if delta, err = parseInt(r.args[2]); err == nil && sign < 0 && delta == math.MinInt64 {
				err = replyError("ERR decrement would overflow")
			}
		}
		return writing(nil, []transaction.Op{{Action: transaction.Increment, Key: r.keys[0], Delta: sign * delta, KeepTTL: true}}, sum), err
	}
}

func sum(r *transaction.Result) resp.Reply {
	switch r.Rejection {
	case transaction.NotRejected:
		return resp.Int(r.Operations[0].Sum)
	case transaction.WrongType:
		return errWrongType.reply()
	case transaction.Overflow:
		return errOverflow.reply()
	default:
		return errNotAnInteger.reply()
	}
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
	part := r.args[3]
	switch {
	case err != nil:
		return plan{}, err
	case offset < 0:
		return plan{}, replyError("ERR offset is out of range")
	case len(part) == 0:
		return changingPart(func(v *value) resp.Reply { return resp.Int(len(v.data)) }), nil
	case offset > int64(maxRedisString-len(part)):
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

// Redis computes with the long double of x86-64: its mantissa has 64 bits, and its exponent lies between these.
const floatBits, minFloatExponent, maxFloatExponent = 64, -16444, 16384

func parseFloat(text []byte) (f *big.Float, ok bool) {
	if len(text) >= 5<<10 { // as in Redis
		return nil, false
	}
	unsigned := bytes.TrimLeft(text, "+-")
	base := 10
	if len(text)-len(unsigned) <= 1 && (is(unsigned, "inf") || is(unsigned, "infinity")) {
		return new(big.Float).SetInf(false), true
	}
	if len(unsigned) > 2 && is(unsigned[:2], "0x") && !bytes.Contains(text, []byte("_")) {
		base = 0 // the prefix decides
	} else if bytes.ContainsAny(text, "pP") { // package big takes a binary exponent also after a decimal number
		return nil, false
	}
	f, _, err := big.ParseFloat(string(text), base, floatBits, big.ToNearestEven)
	return f, err == nil && !f.IsInf() && f.MantExp(nil) >= minFloatExponent && f.MantExp(nil) <= maxFloatExponent
}

func planIncrByFloat(r invocation) (plan, error) {
	delta, isFloat := parseFloat(r.args[2])
	return changingPart(func(v *value) resp.Reply {
		old := new(big.Float)
		ok := true
		if v.exists {
			old, ok = parseFloat(v.data)
		}
		if !ok || !isFloat {
			return errNotAFloat.reply()
		}
		return addFloats(old, delta, v.setData)
	}), nil
}

// addFloats stores and returns a sum, if that is finite. It changes old.
func addFloats(old, delta *big.Float, store func(text []byte)) resp.Reply {
	if old.IsInf() || delta.IsInf() || old.Add(old, delta).MantExp(nil) > maxFloatExponent {
		return resp.Error("ERR increment would produce NaN or Infinity")
	}
	text := bytes.TrimSuffix(bytes.TrimRight(old.Append(nil, 'f', 17), "0"), []byte("."))
	if string(text) == "-0" {
		text = text[1:]
	}
	store(text)
	return resp.Bytes(text)
}
