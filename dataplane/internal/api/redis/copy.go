package redis

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/partition/database"
)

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
