package workload

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

// group is the prefix of some keys with a common hash tag. Transactions keep these invariants:
//   - left and right have the same value, or both have none;
//   - the accounts add up to 0;
//   - count is the number of transactions that incremented it.
//
// lease has a TTL.
type group string

const (
	left, right, count, lease = "left", "right", "count", "lease"
	accounts                  = 3
)

func account(i int) string { return "account-" + strconv.Itoa(i) }

// tag returns the group's hash tag, with its braces.
func (g group) tag() string { return string(g[strings.IndexByte(string(g), '{'):]) }

// groupOf returns the group of a key, and the rest of its name.
func groupOf(key string) (g group, name string, ok bool) {
	end := strings.IndexByte(key, '}')
	return group(key[:end+1]), key[end+1:], end > 0
}

// CheckGroups checks the invariants of groups of keys, in lists and transactions. It needs no sequences,
// and no search for an order. It returns what is wrong, and how many reads it has checked.
func CheckGroups(operations []history.Operation) (violations []string, checked int) {
	counters := map[group]*counter{}
	for i := range operations {
		o := &operations[i]
		violations = append(violations, countIncrements(counters, o)...)
		if o.Outcome != history.Applied || (o.IsWrite() && o.IsAcknowledged()) {
			continue
		}
		seen := map[group]map[string]string{}
		for _, p := range o.Parts() {
			g, name, ok := groupOf(p.Key)
			if !ok || p.Kind != history.Get || p.Blind {
				continue
			}
			if seen[g] == nil {
				seen[g] = map[string]string{}
			}
			seen[g][name] = p.Read
			if c := counters[g]; name == count && c != nil && p.Call > c.read.Call {
				c.read = p
			}
		}
		for g, values := range seen {
			if (o.Page != nil && !o.Page.IsStream) || o.Transaction != nil {
				checked++
				violations = append(violations, g.check(o, values)...)
			}
		}
	}
	for g, c := range counters {
		violations = append(violations, c.check(g)...)
	}
	return violations, checked
}

// check checks what a list or a transaction has seen of a group. values has no entry for keys that were
// not read, or have no value.
func (g group) check(o *history.Operation, values map[string]string) (violations []string) {
	covers := func(name string) bool {
		if o.Page != nil {
			return o.Page.Covers(string(g) + name)
		}
		for _, p := range o.Transaction.Branch() {
			if p.Key == string(g)+name {
				return true
			}
		}
		return false
	}
	where := func() string { // formatting a long page for each of its groups would take minutes
		return fmt.Sprintf("client %d at %s, %.3f s: %.400s", o.Client, o.Node, o.Call.Seconds(), o)
	}
	if covers(left) && covers(right) && values[left] != values[right] {
		violations = append(violations, fmt.Sprintf("%sleft and right were written together, but have %q and %q: %s",
			g, values[left], values[right], where()))
	}
	sum := 0
	for i := range accounts {
		if !covers(account(i)) {
			return violations
		}
		balance, _ := strconv.Atoi(values[account(i)]) // a missing value counts as 0
		sum += balance
	}
	if sum != 0 {
		violations = append(violations, fmt.Sprintf("the accounts of %s add up to %d, want 0: %s", g, sum, where()))
	}
	return violations
}

// counter is what is known of the count of a group.
type counter struct {
	results          map[string]bool
	applied, unknown int
	end              time.Duration     // when the last increment was acknowledged
	read             history.Operation // the newest read of the count
}

// countIncrements counts the increments of a transaction.
func countIncrements(counters map[group]*counter, o *history.Operation) (violations []string) {
	if o.Transaction == nil || o.Outcome == history.NotApplied {
		return nil
	}
	for _, p := range slices.Concat(o.Transaction.Then, o.Transaction.Else) {
		g, name, _ := groupOf(p.Key)
		if p.Kind != history.Increment || name != count {
			continue
		}
		c := counters[g]
		if c == nil {
			c = &counter{results: map[string]bool{}}
			counters[g] = c
		}
		switch {
		case o.Outcome == history.Unknown:
			c.unknown++
		case p.Read == "": // the increment is in the branch that was not run
		case c.results[p.Read]:
			violations = append(violations, fmt.Sprintf("two increments of %s returned %s", p.Key, p.Read))
		default:
			c.results[p.Read] = true
			c.applied++
			c.end = max(c.end, o.Return)
		}
	}
	return violations
}

func (c *counter) check(g group) []string {
	got, _ := strconv.Atoi(c.read.Read)
	if c.read.Call <= c.end || (got >= c.applied && got <= c.applied+c.unknown) {
		return nil
	}
	return []string{fmt.Sprintf("%scount is %d at the end, but %d increments were acknowledged, and %d have an unknown outcome", g, got, c.applied, c.unknown)}
}
