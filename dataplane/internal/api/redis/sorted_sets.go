package redis

import (
	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

func sortedSetCommands() []*command {
	const t = collection.SortedSet
	return []*command{
		forKeys("zcard", 2, reads, oneKey, planLen(t), "Returns the number of members."),
		forKeys("zscore", 3, reads, oneKey, memberScore.planOne(t), "Returns the score of a member."),
		forKeys("zmscore", -3, reads, oneKey, memberScore.planMany(t), "Returns the scores of members."),
		forKeys("zrank", -3, reads, oneKey, left.planZRank, "Returns the index of a member."),
		forKeys("zrevrank", -3, reads, oneKey, right.planZRank,
			"Returns the index of a member, from the highest score."),
		forKeys("zcount", 4, reads, oneKey, byScore.planCount, "Counts the members in a range of scores."),
		forKeys("zlexcount", 4, reads, oneKey, byName.planCount, "Counts the members in a lexicographical range."),

		forKeys("zrange", -4, reads, oneKey, rangeQuery{}.planRange, "Returns a range of members."),
		forKeys("zrevrange", -4, reads, oneKey, rangeQuery{from: right}.planRange,
			"Returns a range of members, from the highest score."),
		forKeys("zrangebyscore", -4, reads, oneKey, rangeQuery{kind: byScore}.planRange,
			"Returns the members in a range of scores."),
		forKeys("zrevrangebyscore", -4, reads, oneKey, rangeQuery{kind: byScore, from: right}.planRange,
			"Returns the members in a range of scores, from the highest."),
		forKeys("zrangebylex", -4, reads, oneKey, rangeQuery{kind: byName}.planRange,
			"Returns the members in a lexicographical range."),
		forKeys("zrevrangebylex", -4, reads, oneKey, rangeQuery{kind: byName, from: right}.planRange,
			"Returns the members in a lexicographical range, from the last."),
		forKeys("zscan", -3, reads, oneKey, planScan(t, nameColumn|scoreTextColumn),
			"Returns the members that match a pattern, in one page."),
		forKeys("zrandmember", -2, reads, oneKey, planRandom(t, columnOption{word: "withscores", column: scoreColumn}),
			"Returns random members."),

		forKeys("zadd", -4, writes, oneKey, planZAdd, "Adds members, or changes their scores."),
		forKeys("zincrby", 4, writes, oneKey, planZAdd, "Adds to the score of a member."),
		forKeys("zrem", -3, writes|releases, oneKey, planRemove(t), "Removes members."),
		forKeys("zremrangebyrank", 4, writes|releases, oneKey, byRank.planRemove,
			"Removes the members in a range of indexes."),
		forKeys("zremrangebyscore", 4, writes|releases, oneKey, byScore.planRemove,
			"Removes the members in a range of scores."),
		forKeys("zremrangebylex", 4, writes|releases, oneKey, byName.planRemove,
			"Removes the members in a lexicographical range."),
		forKeys("zpopmin", -2, writes|locking, oneKey, left.planZPop,
			"Removes and returns the members with the lowest scores."),
		forKeys("zpopmax", -2, writes|locking, oneKey, right.planZPop,
			"Removes and returns the members with the highest scores."),
		forKeys("zmpop", -4, writes|locking, numberedKeys, planMultiPop(t, "min", "max", nestedMembersAt),
			"Pops members from the first non-empty sorted set."),
		forKeys("zrangestore", -5, writes|releases, twoKeys, planZRangeStore, "Stores a range of members."),

		forKeys("zunion", -3, reads, numberedKeys, union.planSortedSets,
			"Returns the union of sorted sets."),
		forKeys("zinter", -3, reads, numberedKeys, intersection.planSortedSets,
			"Returns the members common to all sorted sets."),
		forKeys("zdiff", -3, reads, numberedKeys, difference.planSortedSets,
			"Returns the members found only in the first sorted set."),
		forKeys("zintercard", -3, reads, numberedKeys, planZInterCard, "Counts the members common to all sorted sets."),
		forKeys("zunionstore", -4, writes|releases, targetAndNumberedKeys, union.planSortedSetsStore,
			"Stores the union of sorted sets."),
		forKeys("zinterstore", -4, writes|releases, targetAndNumberedKeys, intersection.planSortedSetsStore,
			"Stores the members common to all sorted sets."),
		forKeys("zdiffstore", -4, writes|releases, targetAndNumberedKeys, difference.planSortedSetsStore,
			"Stores the members found only in the first sorted set."),
	}
}

var memberScore = lookup{
	found:   func(z *collection.Collection, i int) resp.Reply { return scoreReply(z.Score(i)) },
	missing: resp.Null,
}

// nestedMembersAt returns a pair for each member and its score, in RESP2 too.
func nestedMembersAt(z *collection.Collection, at positions) resp.Reply {
	return pack(z, at, nameColumn|scoreColumn|nested, resp.Array)
}

func (s side) planZRank(r invocation) (plan, error) {
	withScore := len(r.args) == 4
	switch {
	case len(r.args) > 4:
		return plan{}, wrongArity(r.name)
	case withScore && !is(r.args[3], "withscore"):
		return plan{}, errSyntax
	}

	return r.onCollection(collection.SortedSet, reading, func(z *collection.Collection) resp.Reply {
		switch i, ok := z.Find(r.args[2]); {
		case ok && withScore:
			return resp.Array(resp.Int(s.position(z, i)), scoreReply(z.Score(i)))
		case ok:
			return resp.Int(s.position(z, i))
		case withScore:
			return resp.NullArray
		}
		return resp.Null
	}), nil
}

func (s side) planZPop(r invocation) (plan, error) {
	count := int64(1)
	shape := resp.Array
	switch {
	case len(r.args) > 3:
		return plan{}, errSyntax
	case len(r.args) == 3:
		var err error
		if count, err = parseCount(r.args[2], errNegativeCount); err != nil {
			return plan{}, err
		}
		shape = resp.Pairs
	}

	return r.onCollection(collection.SortedSet, modifying, func(z *collection.Collection) resp.Reply {
		popped := outermost(z, s, count)
		reply := pack(z, popped.positionsIn(z), nameColumn|scoreColumn, shape)
		popped.deleteFrom(z)
		return reply
	}), nil
}
