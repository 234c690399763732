package redis

import (
	"math"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// SET and its relatives replace whole strings, under the same options for conditions and expiry.

// setOptions are the options of SET and GETEX.
type setOptions struct {
	check      transaction.Check
	returnsOld bool
	expiry     string // the option that decides the expiry, or ""
	expiryArg  []byte // the argument of that option
}

func (o setOptions) isConditional() bool { return o.check.Condition != 0 }

// parseSetOptions parses options, accepting only the allowed ones. An option may repeat, as in Redis, except for IFEQ,
// as in Valkey.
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
		if err = o.add(name, argument); err != nil {
			return o, err
		}
	}
	return o, nil
}

// add records an option. Apart from GET, each option is either a condition or decides the expiry, and there may be one
// of each kind.
func (o *setOptions) add(name string, argument []byte) error {
	if name == "get" {
		o.returnsOld = true
		return nil
	}

	if condition, ok := setConditions[name]; ok {
		isAllowedRepeat := o.check.Condition == condition && name != "ifeq"
		if o.isConditional() && !isAllowedRepeat {
			return errSyntax
		}
		o.check = transaction.Check{Condition: condition, Value: argument}
		return nil
	}

	if o.expiry != "" && o.expiry != name {
		return errSyntax
	}
	o.expiry = name
	o.expiryArg = argument
	return nil
}

var setConditions = map[string]transaction.Condition{
	"nx":   transaction.Absent,
	"xx":   transaction.Exists,
	"ifeq": transaction.HasValue,
}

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
func planSetEx(expiry string) parser {
	return func(r invocation) (plan, error) {
		return setOptions{expiry: expiry, expiryArg: r.args[2]}.plan(r, r.args[3], okOrNull)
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
	if o.isConditional() {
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

	ttl, err := unit.parsePositive(o.expiryArg, r)
	if err != nil {
		return transaction.Op{}, err
	}
	if ttl <= 0 { // the value has expired already
		return transaction.Op{Action: transaction.Delete}, nil
	}
	return transaction.Op{Action: transaction.Put, TTL: ttl}, nil
}

// order returns what a SET can do to an application's lock (see lock_order.go). A SET that depends on the old value, or
// returns it, can both acquire and release a lock.
func (o setOptions) order(action transaction.Action) flags {
	switch {
	case o.check.Condition == transaction.Absent:
		return acquires
	case o.isConditional() || o.returnsOld:
		return locking
	case action == transaction.Delete:
		return releases
	}
	return noFlags
}

// withOldValue returns a plan that applies a write, and replies with the previous value.
func withOldValue(write plan) plan {
	return modifying(func(v []*value) resp.Reply {
		old := v[0].reply()
		write.apply(v, nil)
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
		return setOptions{}.planPairs(r, r.args[1:], put, okOrNull), nil
	}
	ifAbsent := setOptions{check: transaction.Check{Condition: transaction.Absent}}
	return ifAbsent.planPairs(r, r.args[1:], put, oneIfApplied), nil
}

// planPairs returns the plan that applies an operation to pairs of keys and values. A key's last value wins.
func (o setOptions) planPairs(
	r invocation, pairs [][]byte, op transaction.Op, replyTo func(*transaction.Result) resp.Reply,
) plan {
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
		if o.isConditional() {
			checks = append(checks, transaction.Check{Key: key, Condition: o.check.Condition})
		}
	}

	p := writing(checks, ops, replyTo).ordered(o.order(op.Action))
	isHidden := func(key []byte) bool { return !r.mayRead(key) }
	p.hidesAbsence = op.Action == transaction.Delete && slices.ContainsFunc(r.keys, isHidden)
	return p
}

func planMSetEx(r invocation) (plan, error) {
	if count, ok := resp.ParseInt(r.args[1]); !ok || count < 1 || count > math.MaxInt32 {
		return plan{}, replyError("ERR invalid numkeys value or out of range")
	}
	if len(r.keys) == 0 { // keysOf returns none if their number exceeds the arguments
		return plan{}, errSyntax
	}

	pairs := r.args[2:][:2*len(r.keys)]
	o, err := parseSetOptions(r.args[2+len(pairs):], "nx", "xx", "keepttl", "ex", "px", "exat", "pxat")
	if err != nil {
		return plan{}, err
	}
	op, err := o.operation(&r)
	if err != nil {
		return plan{}, err
	}
	return o.planPairs(r, pairs, op, oneIfApplied), nil
}
