package redis

import (
	"bytes"
	"math"
	"math/big"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// planIncrement returns the parser of INCR and INCRBY, or of DECR and DECRBY.
func planIncrement(sign int64) func(invocation) (plan, error) {
	return func(r invocation) (p plan, err error) {
		delta := int64(1)
		if len(r.args) > 2 {
			if delta, err = parseInt(r.args[2]); err != nil {
				return plan{}, err
			}
		}
		if sign < 0 && delta == math.MinInt64 {
			return plan{}, replyError("ERR decrement would overflow")
		}

		op := transaction.Op{Action: transaction.Increment, Key: r.keys[0], Delta: sign * delta, KeepTTL: true}
		return writing(nil, []transaction.Op{op}, incrementReply), nil
	}
}

func incrementReply(r *transaction.Result) resp.Reply {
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

// Redis computes with the long double of x86-64, which these constants describe.
const (
	floatBits        = 64 // the size of the mantissa
	minFloatExponent = -16444
	maxFloatExponent = 16384
	floatDecimals    = 17      // Redis formats a result with this many decimals, and trims trailing zeros
	floatTextLimit   = 5 << 10 // Redis parses only texts that are shorter than this
)

// parseFloat parses a long double as Redis does. It drops the sign of an infinity, which all callers reject.
func parseFloat(text []byte) (f *big.Float, ok bool) {
	if len(text) >= floatTextLimit {
		return nil, false
	}

	unsigned := bytes.TrimLeft(text, "+-")
	signs := len(text) - len(unsigned)
	if signs <= 1 && (is(unsigned, "inf") || is(unsigned, "infinity")) {
		return new(big.Float).SetInf(false), true
	}

	base := 10
	isHex := len(unsigned) > 2 && is(unsigned[:2], "0x")
	if isHex && !bytes.Contains(text, []byte("_")) { // with base 0, package big would accept underscores
		base = 0 // the prefix decides
	} else if bytes.ContainsAny(text, "pP") { // package big would accept a binary exponent after a decimal number
		return nil, false
	}

	f, _, err := big.ParseFloat(string(text), base, floatBits, big.ToNearestEven)
	if err != nil || f.IsInf() {
		return nil, false
	}
	exponent := f.MantExp(nil)
	return f, minFloatExponent <= exponent && exponent <= maxFloatExponent
}

func planIncrByFloat(r invocation) (plan, error) {
	delta, isFloat := parseFloat(r.args[2])
	return changingPart(func(v *value) resp.Reply {
		if !isFloat { // a wrong type is reported first
			return errNotAFloat.reply()
		}
		if !v.exists {
			return addFloats(new(big.Float), delta, v.setData)
		}

		old, ok := parseFloat(v.data)
		if !ok {
			return errNotAFloat.reply()
		}
		return addFloats(old, delta, v.setData)
	}), nil
}

// addFloats stores and returns the sum of old and delta, provided that it is finite. It overwrites old.
func addFloats(old, delta *big.Float, store func(text []byte)) resp.Reply {
	const errNotFinite replyError = "ERR increment would produce NaN or Infinity"
	if old.IsInf() || delta.IsInf() {
		return errNotFinite.reply()
	}
	sum := old.Add(old, delta)
	if sum.MantExp(nil) > maxFloatExponent {
		return errNotFinite.reply()
	}

	text := sum.Append(nil, 'f', floatDecimals)
	text = bytes.TrimSuffix(bytes.TrimRight(text, "0"), []byte("."))
	if string(text) == "-0" {
		text = text[1:]
	}
	store(text)
	return resp.Bytes(text)
}

// overflows reports whether a+b is outside the range of an int64.
func overflows(a, b int64) bool {
	if b > 0 {
		return a > math.MaxInt64-b
	}
	return a < math.MinInt64-b
}
