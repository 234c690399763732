package replica

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// turn returns a read-only transaction with a turn.
func (c *cluster) turn(tag string, action Action, id uint64, keys ...string) Operation {
	op := c.operation(tag, action, "", "")
	op.Turn.ID = id
	op.Transaction = &transaction.Transaction{}
	for _, key := range keys {
		op.Transaction.Then = append(op.Transaction.Then, transaction.Op{Action: transaction.Get, Key: []byte(key)})
	}
	return op
}

func TestTurnsAndWritesAlternate(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.turn("first", TakeTurn, 1, "a"), Decided)
	c.do("n1", c.turn("second", TakeTurn, 2, "a", "b"))
	c.do("n1", c.turn("third", TakeTurn, 3, "b"))
	c.do("n1", c.operation("put", Put, "a", "plain"))
	c.ask(c.turn("retry", TakeTurn, 1, "a"), Decided)
	c.ask(c.turn("cancel of another turn", CancelTurn, 4, "a"), Decided)
	c.ask(c.operation("get", Get, "a", ""), NotFound)
	c.ask(c.turn("read", Transact, 0, "a"), Decided)
	c.ask(c.operation("other key", Put, "b", ""), Done)
	c.wantNoResponse("second")
	c.wantNoResponse("put")

	write := c.operation("write", Put, "a", "computed")
	write.Turn = Turn{ID: 1, Ends: true}
	write.Condition.IfNoneMatchAny = true
	c.ask(write, Done)
	c.want("put", Done)
	c.want("second", Decided)
	c.wantNoResponse("third")
	c.ask(c.turn("cancel", CancelTurn, 2, "a", "b"), Decided)
	c.want("third", Decided)
}

func TestCancelledTurnStopsWaiting(t *testing.T) { // X9
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.turn("first", TakeTurn, 1, "a"), Decided)
	c.do("n1", c.turn("abandoned", TakeTurn, 2, "a"))
	c.do("n1", c.turn("third", TakeTurn, 3, "a"))
	c.ask(c.turn("cancel", CancelTurn, 2, "a"), Decided)
	c.want("abandoned", TimedOut)

	c.ask(c.turn("first ends", CancelTurn, 1, "a"), Decided)
	c.want("third", Decided)
}

func TestTurnExpires(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.turn("turn", TakeTurn, 1, "a"), Decided)
	c.advance(MaxTurn / 2)
	c.do("n1", c.operation("put", Put, "a", ""))
	c.wantNoResponse("put")
	c.advance(MaxTurn/2 + 100*time.Millisecond)
	c.want("put", Done)
}

func TestTurnsAndLocksHaveOneOrder(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.step("prepare", Prepare, 1, "a"), Voted)
	c.do("n1", c.turn("turn", TakeTurn, 1, "a"))
	c.wantNoResponse("turn")
	c.ask(c.step("finish", Finish, 1), Done)
	c.want("turn", Decided)

	unordered := c.step("unordered", Prepare, 2, "a")
	unordered.Part.MayWait = false
	c.ask(unordered, Aborted)
	c.do("n1", c.step("ordered", Prepare, 3, "a"))
	own := c.step("own", Prepare, 4, "a")
	own.Turn = Turn{ID: 1, Ends: true}
	c.ask(own, Voted)
	c.wantNoResponse("ordered")
	c.ask(c.step("own finish", Finish, 4), Done)
	c.want("ordered", Voted)
}

func TestAbandonedTurnExpiresAtRestingPrimary(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.turn("turn", TakeTurn, 1, "a"), Decided)
	c.advance(2 * MaxTurn)
	c.ask(c.turn("next", TryTurn, 2, "a"), Decided)
}

func TestTryTurnNeverWaitsOrOvertakes(t *testing.T) { // X14
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.turn("free", TryTurn, 1, "a"), Decided)
	c.do("n1", c.turn("waiting", TakeTurn, 2, "a", "b"))
	c.ask(c.turn("renewal", TryTurn, 1, "a"), Decided)
	c.ask(c.turn("taken", TryTurn, 3, "a"), Aborted)
	c.ask(c.turn("awaited", TryTurn, 3, "b"), Aborted)
	c.ask(c.step("prepare", Prepare, 1, "c"), Voted)
	c.ask(c.turn("locked", TryTurn, 3, "c"), Aborted)
}

func TestLateWaiterGoesLast(t *testing.T) { // X10
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.turn("first", TakeTurn, 1, "a"), Decided)
	late := c.turn("late", TakeTurn, 2, "a")
	late.Deadline = c.now.Add(MaxTurn)
	c.do("n1", late)
	c.advance(MaxTurn * 6 / 10)
	c.do("n1", c.turn("timely", TakeTurn, 3, "a"))
	c.ask(c.turn("first ends", CancelTurn, 1, "a"), Decided)
	c.want("timely", Decided)
	c.wantNoResponse("late")
	c.ask(c.turn("timely ends", CancelTurn, 3, "a"), Decided)
	c.want("late", Decided)
}
