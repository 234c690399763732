package redis

import (
	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

// planCount parses ZCOUNT and ZLEXCOUNT.
func (k rangeKind) planCount(r invocation) (plan, error) {
	find, err := k.parse(r.args[2:], left)
	if err != nil {
		return plan{}, err
	}

	return r.onCollection(collection.SortedSet, reading, func(z *collection.Collection) resp.Reply {
		return resp.Int(find(z).len())
	}), nil
}

// planRemove parses the commands that remove a range.
func (k rangeKind) planRemove(r invocation) (plan, error) {
	find, err := k.parse(r.args[2:], left)
	if err != nil {
		return plan{}, err
	}

	return r.onCollection(collection.SortedSet, modifying, func(z *collection.Collection) resp.Reply {
		found := find(z)
		found.deleteFrom(z)
		return resp.Int(found.len())
	}), nil
}

// rangeQuery contains the options of ZRANGE and its relatives. For an older command such as ZREVRANGEBYSCORE, the
// command table presets the kind and the side.
type rangeQuery struct {
	kind          rangeKind
	from          side
	withScores    bool
	offset, count int64 // the arguments of LIMIT
}

// noRangeLimit is the count of a range without the option LIMIT.
const noRangeLimit = -1

// parseOptions stores the options of a command in q.
func (q *rangeQuery) parseOptions(name string, args [][]byte) (err error) {
	isGeneric := name == "zrange" || name == "zrangestore" // options choose the kind and the direction
	q.count = noRangeLimit
	for i := 0; i < len(args); i++ {
		switch word := args[i]; {
		case name != "zrangestore" && is(word, "withscores"):
			q.withScores = true
		case is(word, "limit") && i+2 < len(args):
			if q.offset, q.count, err = parseIntPair(args[i+1:]); err != nil {
				return err
			}
			i += 2
		case isGeneric && q.from == left && is(word, "rev"):
			q.from = right
		case isGeneric && q.kind == byRank && is(word, "byscore"):
			q.kind = byScore
		case isGeneric && q.kind == byRank && is(word, "bylex"):
			q.kind = byName
		default:
			return errSyntax
		}
	}
	return nil
}

// parse stores the options of a command in q, and returns the selector for its bounds, which are the first two args.
func (q *rangeQuery) parse(name string, args [][]byte) (selector, error) {
	if err := q.parseOptions(name, args[2:]); err != nil {
		return nil, err
	}

	switch {
	case q.kind == byRank && q.count != noRangeLimit:
		return nil, errSyntax + ", LIMIT is only supported in combination with either BYSCORE or BYLEX"
	case q.kind == byRank:
		return q.kind.parse(args, q.from)
	case q.kind == byName && q.withScores:
		return nil, errSyntax + ", WITHSCORES not supported in combination with BYLEX"
	}

	unlimited, err := q.kind.parse(args, q.from)
	if err != nil {
		return nil, err
	}
	// The selector captures copies, so that q does not move to the heap.
	offset := q.offset
	count := q.count
	return func(z *collection.Collection) interval { return unlimited(z).limit(offset, count) }, nil
}

func (q rangeQuery) planRange(r invocation) (plan, error) {
	find, err := q.parse(r.name, r.args[2:])
	if err != nil {
		return plan{}, err
	}

	parts := nameColumn
	if q.withScores {
		parts |= scoreColumn
	}
	return r.onCollection(collection.SortedSet, reading, func(z *collection.Collection) resp.Reply {
		return pack(z, find(z).positionsIn(z), parts, parts.shape())
	}), nil
}

func planZRangeStore(r invocation) (plan, error) {
	find, err := new(rangeQuery).parse(r.name, r.args[3:])
	if err != nil {
		return plan{}, err
	}

	return r.onCollections(storing(firstKey), func(v []*value) (resp.Reply, error) {
		// Decode a private copy of the source, which is then trimmed to the range.
		v[1].encode()
		source := *v[1]
		z, err := source.decode(collection.SortedSet)
		if err != nil {
			return resp.Null, err
		}

		find(z).keepIn(z)
		return r.storeResult(v[0], z)
	}), nil
}
