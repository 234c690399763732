package redis

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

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
