package redis

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition/database"
)

// The commands of this file work on keys of any type.

// planDel parses DEL and UNLINK. A key that the caller may not read counts as deleted, because the reply must not
// reveal whether it existed.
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
		v[0].encode() // an earlier command of the transaction may have changed a collection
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

const errSameObject replyError = "ERR source and destination objects are the same"

// copyOptions are the arguments of COPY or MOVE after the source.
type copyOptions struct {
	name       []byte
	database   database.Number
	mayReplace bool
}

// parseCopy parses COPY or MOVE, sent in database db. Even after an error it returns a destination, which is in db.
func parseCopy(command string, args [][]byte, db database.Number) (copyOptions, error) {
	o := copyOptions{name: args[2], database: db}
	options := args[3:]
	if command == "move" { // "MOVE key n" has the destination of "COPY key key DB n"
		o.name = args[1]
		options = [][]byte{[]byte("db"), args[2]}
	}

	fallback := o
	for ; len(options) > 0; options = options[1:] {
		switch {
		case is(options[0], "replace"):
			o.mayReplace = true
		case is(options[0], "db") && len(options) > 1:
			options = options[1:]
			target, err := parseDatabase(options[0])
			if err != nil {
				return fallback, err
			}
			o.database = target
		default:
			return fallback, errSyntax
		}
	}
	return o, nil
}

// planCopy parses COPY and MOVE. Their values are the source and the destination.
func planCopy(r invocation) (plan, error) {
	o, err := parseCopy(r.name, r.args, r.database)
	if err != nil {
		return plan{}, err
	}
	if o.database == r.database && slices.Equal(o.name, r.keys[0]) {
		return plan{}, errSameObject
	}

	p := plan{verbs: access.Read | access.Write}
	p.withLimits = func(v []*value, limits *jobLimits) resp.Reply {
		from, to := v[0], v[1]
		if !from.exists || (to.exists && !o.mayReplace) {
			return resp.Int(0)
		}

		// Each copy needs memory of its own once it is written, although it shares the bytes until then.
		if limits != nil { // a script accounts for its own copies
			if limits.err = limits.hold(from.size()); limits.err != nil {
				return replyFor(limits.err)
			}
		}

		to.copyFrom(from)
		if r.name == "move" {
			from.remove()
		}
		return resp.Int(1)
	}

	if r.name == "copy" {
		p.isSource = func(i int) bool { return i == 0 }
	}
	return p, nil
}
