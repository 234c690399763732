package workload

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

// The checks find a server that breaks an invariant, and accept one that keeps them.
func TestCheckGroups(t *testing.T) {
	t.Parallel()
	const g = "k-{k-0}"
	read := func(call int, values ...string) history.Operation {
		o := history.Operation{
			Kind:        history.Transact,
			Call:        time.Duration(call),
			Return:      time.Duration(call) + 1,
			Outcome:     history.Applied,
			Transaction: &history.Transaction{},
		}
		for i := 0; i < len(values); i += 2 {
			o.Transaction.Then = append(o.Transaction.Then, history.Operation{
				Kind:  history.Get,
				Key:   g + values[i],
				Read:  values[i+1],
				Found: values[i+1] != "",
			})
		}
		return o
	}

	list := func(values ...string) history.Operation {
		o := history.Operation{Kind: history.List, Outcome: history.Applied, Page: &history.Page{Prefix: "k-"}}
		for i := 0; i < len(values); i += 2 {
			o.Page.Items = append(o.Page.Items, history.Item{Key: g + values[i], Value: values[i+1], HasValue: true})
		}
		return o
	}

	add := func(outcome history.Outcome, result string) history.Operation {
		return history.Operation{Kind: history.Transact, Outcome: outcome, Return: 1, Transaction: &history.Transaction{
			Then: []history.Operation{{Kind: history.Increment, Key: g + count, Delta: 1, Read: result}}}}
	}

	for name, test := range map[string]struct {
		operations []history.Operation
		want       string // a part of the violation; empty: there is none
	}{
		"both":                       {[]history.Operation{read(5, left, "1", right, "1"), list(left, "1", right, "1"), read(5, left, "", right, "")}, ""},
		"seen apart in a list":       {[]history.Operation{list(left, "1")}, `"1" and ""`},
		"seen apart in a read":       {[]history.Operation{read(5, left, "1", right, "2")}, `"1" and "2"`},
		"only one was read":          {[]history.Operation{read(5, left, "1")}, ""},
		"accounts":                   {[]history.Operation{list("account-0", "5", "account-2", "-5")}, ""},
		"money is missing":           {[]history.Operation{list("account-0", "5", "account-2", "-4")}, "add up to 1"},
		"counted":                    {[]history.Operation{add(history.Applied, "1"), add(history.Unknown, ""), read(5, count, "2")}, ""},
		"not counted":                {[]history.Operation{add(history.Applied, "1"), add(history.Applied, "2"), read(5, count, "1")}, "is 1 at the end"},
		"counted twice":              {[]history.Operation{add(history.Applied, "1"), read(5, count, "2")}, "is 2 at the end"},
		"two increments, one result": {[]history.Operation{add(history.Applied, "1"), add(history.Applied, "1")}, "two increments"},
	} {
		violations, checked := CheckGroups(test.operations)
		if got := strings.Join(violations, "\n"); (test.want == "" && got != "") || !strings.Contains(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
		if checked == 0 && !strings.Contains(name, "two increments") {
			t.Errorf("%s: no read was checked", name)
		}
	}
}

// A page can contain thousands of groups, so the work for each group must not grow with the page.
func TestCheckGroupsIsLinear(t *testing.T) {
	allocations := func(groups int) float64 {
		page := &history.Page{Prefix: "k-"}
		for i := range groups {
			page.Items = append(page.Items, history.Item{Key: fmt.Sprintf("k-{k-%d}%s", i, count), Value: "1", HasValue: true})
		}
		operations := []history.Operation{{Kind: history.List, Outcome: history.Applied, Page: page}}
		return testing.AllocsPerRun(1, func() { CheckGroups(operations) })
	}
	few := allocations(50)
	if many := allocations(500); many > 20*few {
		t.Errorf("got %.0f allocations for 50 groups and %.0f for 500, want about ten times as many", few, many)
	}
}
