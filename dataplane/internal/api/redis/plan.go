package redis

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// plan is a parsed command for keys. It takes one of two forms: a write that the primary can evaluate by itself, or a
// function that this node runs on copies of the keys. A plan may run several times, so it keeps no state of a run.
type plan struct {
	name  string       // the name of the command
	keys  [][]byte     // the stored keys, in the order of the command; a key may repeat
	verbs access.Verbs // the caller needs these permissions for each key
	// isSource, if set, reports whether the command only reads the key at an index. That key needs no other permission.
	isSource func(i int) bool
	order    flags // which of the flags "acquires", "releases" and "observes" apply: see lock_order.go

	// write and replyTo are set only in the first form, and onCopies or withLimits only in the second.
	write   *transaction.Transaction // contains each key once, and no Else
	replyTo func(*transaction.Result) resp.Reply
	// hidesAbsence means that a deletion is logged even if the key has no value. Otherwise its latency, or WAIT,
	// would tell a caller without read permission whether the key existed.
	hidesAbsence bool

	// onCopies receives a value for each key. If it replies with an error, nothing is written.
	onCopies func(values []*value) resp.Reply
	// withLimits replaces onCopies if the command accounts for its time or memory while it runs, as scripts do.
	withLimits func(values []*value, limits *jobLimits) resp.Reply

	needsNoData bool // onCopies does not look at the bytes of a value
	growth      int  // the bytes that onCopies may allocate; if not 0, it also scans its values in full
	decodes     bool // onCopies works on collections, so it need not scan one that is already decoded
	combines    bool // onCopies decodes all its collections at once, and builds another

	// charge is set if the command may write, and the caller has a write rate. All runs share it, so that the
	// caller pays once.
	charge *writeCharge
}

// reading returns the plan of a command that changes nothing.
func reading(f func([]*value) resp.Reply) plan { return plan{verbs: access.Read, onCopies: f} }

// inspecting is like reading, for a command that needs only the existence, the size or the expiry of values.
func inspecting(f func([]*value) resp.Reply) plan {
	return plan{verbs: access.Read, onCopies: f, needsNoData: true}
}

// modifying returns the plan of a command that may change its copies.
func modifying(f func([]*value) resp.Reply) plan {
	return plan{verbs: access.Read | access.Write, onCopies: f}
}

// writing returns the plan of a write. A condition reveals whether a key exists, so it requires permission to read.
func writing(checks []transaction.Check, ops []transaction.Op, replyTo func(*transaction.Result) resp.Reply) plan {
	p := plan{verbs: access.Write, write: &transaction.Transaction{Checks: checks, Then: ops}, replyTo: replyTo}
	if len(checks) > 0 || ops[0].Action == transaction.Touch || ops[0].Action == transaction.Increment {
		p.verbs |= access.Read
	}
	return p
}

// ordered returns the plan with the given flags added to its order.
func (p plan) ordered(order flags) plan {
	p.order |= order
	return p
}

// verbsFor returns the permissions that the key at an index needs.
func (p *plan) verbsFor(i int) access.Verbs {
	if p.isSource != nil && p.isSource(i) {
		return access.Read
	}
	return p.verbs
}

func (p *plan) needsCopies() bool { return p.onCopies != nil || p.withLimits != nil }

func (p *plan) isRead() bool { return p.verbs == access.Read }

// apply runs a command of either form on copies. limits is nil if the caller does the accounting.
func (p *plan) apply(values []*value, limits *jobLimits) resp.Reply {
	if p.withLimits != nil {
		return p.withLimits(values, limits)
	}
	if p.write == nil {
		return p.onCopies(values)
	}

	byKey := copiesByKey(values)
	find := func(key []byte) *value {
		if len(values) == 1 { // a write wrapped in another plan still uses the client's name for its only key
			return values[0]
		}
		return byKey[string(key)]
	}

	fails := func(c transaction.Check) bool { return !find(c.Key).meets(&c) }
	result := transaction.Result{FailedCheck: transaction.NoFailedCheck}
	if i := slices.IndexFunc(p.write.Checks, fails); i >= 0 {
		result.FailedCheck = i
		return p.replyTo(&result)
	}

	for i := range p.write.Then {
		op := &p.write.Then[i]
		var r transaction.OperationResult
		r, result.Rejection = find(op.Key).apply(op) // only an increment can be rejected, and it is the only operation
		result.Operations = append(result.Operations, r)
	}
	return p.replyTo(&result)
}

func copiesByKey(values []*value) map[string]*value {
	byKey := make(map[string]*value, len(values))
	for _, v := range values {
		byKey[string(v.key)] = v
	}
	return byKey
}

// writeBack returns a transaction that writes the changed copies, provided that no key has changed since it was read.
// values must contain each key only once.
func writeBack(values []*value) *transaction.Transaction {
	t := &transaction.Transaction{}
	for _, v := range values {
		check := transaction.Check{Key: v.key, Condition: transaction.HasETag, ETag: v.etag}
		if v.etag == (entry.ETag{}) { // the key had no value when it was read
			check.Condition = transaction.Absent
		}
		if !v.isUnread {
			t.Checks = append(t.Checks, check)
		}
		if v.isChanged() {
			t.Then = append(t.Then, v.writeOp())
		}
	}
	return t
}

// writeOp returns the operation that gives the key the state of a changed copy.
func (v *value) writeOp() transaction.Op {
	if !v.exists {
		return transaction.Op{Action: transaction.Delete, Key: v.key}
	}
	if !v.hasNewData {
		return transaction.Op{Action: transaction.Touch, Key: v.key, TTL: v.ttl}
	}

	put := transaction.Op{
		Action:    transaction.Put,
		Key:       v.key,
		Value:     v.data,
		Format:    v.format,
		HasFormat: v.format != "",
		KeepTTL:   !v.hasNewTTL,
	}
	if v.hasNewTTL {
		put.TTL = v.ttl
	}
	return put
}
