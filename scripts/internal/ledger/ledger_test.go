package ledger

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

func TestAudit(t *testing.T) {
	t.Parallel()
	const correct = "<nil>"
	for _, test := range []struct {
		outcome                   history.Outcome
		debits, credits, receipts int64
		requestedAfter            time.Duration
		want                      string
	}{
		{history.Applied, 1, 1, 1, 1, correct},
		{history.Applied, 0, 0, 0, -1, correct},
		{history.Unknown, 0, 0, 0, 1, correct},
		{history.Unknown, 1, 1, 1, 1, correct},
		{history.NotApplied, 0, 0, 0, 1, correct},
		{history.Applied, 0, 0, 0, 1, "lost"},
		{history.Applied, 2, 2, 2, 1, "2 times"},
		{history.NotApplied, 1, 1, 1, 1, "rejected"},
		{history.Unknown, 1, 0, 1, 1, "torn"},
		{history.Unknown, 1, 1, 0, 1, "torn"},
		{history.Unknown, 0, 0, 1, 1, "torn"},
	} {
		var l Ledger
		state := State{}
		accounts := l.Group(Groups - 1)
		apply := func(outcome history.Outcome, debits, credits, receipts int64) time.Time {
			one := &Transfer{From: accounts[0], To: accounts[1], Amount: 7}
			l.Begin(one)
			l.End(one, outcome)
			state[one.From] -= debits * one.Amount
			state[one.To] += credits * one.Amount
			state[one.Receipt.Key] += receipts * one.Receipt.Unit
			return one.ended
		}

		for range 35 { // the next receipt is the last one of the second key
			apply(history.Applied, 1, 1, 1)
		}
		ended := apply(test.outcome, test.debits, test.credits, test.receipts)

		if err := l.Audit(state, ended.Add(test.requestedAfter)); !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("%+v: got %v", test, err)
		}
		if err := l.CheckGroup(State{"from": state[accounts[0]], "to": state[accounts[1]]}); (err == nil) != (test.debits == test.credits) {
			t.Errorf("%+v: the check of the group returned %v", test, err)
		}
	}
}

func TestAuditRejectsLaterTransfer(t *testing.T) {
	t.Parallel()
	var l Ledger
	later := &Transfer{From: l.Group(0)[0], To: l.Group(0)[1], Amount: 7}
	l.Begin(later)

	state := State{later.From: -7, later.To: 7, later.Receipt.Key: 1}
	earlier := later.began.Add(-time.Second)
	if err := l.AuditBetween(state, earlier, earlier); !strings.Contains(fmt.Sprint(err), "began after") {
		t.Errorf("got %v, want an error about a later transfer", err)
	}
}
