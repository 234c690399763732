package replica

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

func TestPrimaryCopiesOnlyReservedValues(t *testing.T) {
	t.Parallel()
	const size = 10_000
	key := []byte("a")
	then := func(ops ...transaction.Op) transaction.Transaction { return transaction.Transaction{Then: ops} }
	gets := then(getOp("a"), getOp("a"))
	touch := then(transaction.Op{Action: transaction.Touch, Key: key, TTL: time.Hour})
	check := transaction.Transaction{
		Checks: []transaction.Check{{Key: key, Condition: transaction.HasValue, Value: []byte("v")}}, ReturnCurrent: true,
	}
	for name, test := range map[string]struct {
		action       Action
		transaction  transaction.Transaction
		room, copied int
	}{
		"get":                     {action: Get, room: size, copied: size},
		"get without room":        {action: Get, room: size - 1},
		"touch":                   {action: Touch, copied: size},
		"gets":                    {Transact, gets, 2 * size, 2 * size},
		"gets with room for one":  {Transact, gets, size, 0},
		"failed check":            {Transact, check, size, size},
		"check without room":      {Transact, check, 1, 0},
		"increment":               {Transact, then(addOp("a", 1)), 0, 0},
		"touch in a transaction":  {Transact, touch, 1, size},
		"vote":                    {Inspect, gets, 2 * size, 2 * size},
		"vote with room for one":  {Inspect, gets, size, 0},
		"vote for a failed check": {Inspect, check, size, size},
		"inspected touch":         {Inspect, touch, 1, 0},
		"prepared touch":          {Prepare, touch, 1, size},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3)
			c.waitUntilServing("n1")
			c.do("n1", c.operation("put", Put, "a", strings.Repeat("1", size)))
			op := c.operation("op", test.action, "a", "")
			op.MaxValueSize = test.room
			if test.action >= Transact {
				op.Transaction = &test.transaction
			}
			if test.action.IsTwoPhase() {
				op.Part = op.Transaction.Split(1)[0]
				op.Part.MaxValueSize = test.room
			}

			primary := c.nodes["n1"]
			reserved := 0
			primary.group.cfg.Reserve = func(_ Operation, copies Copies) bool {
				reserved = copies.Returned + copies.Logged
				return reserved < size
			}
			c.do("n1", op)
			if primary.state.copied > 0 || reserved/size != test.copied/size {
				t.Fatalf("without memory: copied %d bytes and asked for %d, want 0 and %d", primary.state.copied, reserved, test.copied)
			}
			if test.copied > 0 {
				c.wantNoResponse("op")
				primary.group.cfg.Reserve = nil
				c.do("n1", op)
			}
			if primary.state.copied != test.copied {
				t.Errorf("copied %d bytes, want %d", primary.state.copied, test.copied)
			}
		})
	}
}
