package history

import (
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// pair returns a transaction that writes a value to two keys.
func pair(value string, checks ...Condition) Operation {
	return Operation{Kind: Transact, Key: "{t}", Transaction: &Transaction{Checks: checks, Then: []Operation{
		{Kind: Put, Key: "{t}a", Value: value}, {Kind: Put, Key: "{t}b", Value: value},
	}}}
}

// sums returns a transaction that adds to two keys, with the results of an applied one.
func sums(a, b int64, readA, readB string, found bool) Operation {
	return Operation{Kind: Transact, Key: "{t}", Transaction: &Transaction{Then: []Operation{
		{Kind: Increment, Key: "{t}a", Delta: a, Read: readA, Found: found}, {Kind: Increment, Key: "{t}b", Delta: b, Read: readB, Found: found},
	}}}
}

// reads returns a transaction that reads two keys; "": no value.
func reads(a, b string) Operation {
	return Operation{Kind: Transact, Key: "{t}", Transaction: &Transaction{Then: []Operation{
		{Kind: Get, Key: "{t}a", Read: a, Found: a != ""}, {Kind: Get, Key: "{t}b", Read: b, Found: b != ""},
	}}}
}

// page returns a list of keys with values, in the format "key=value".
func page(p Page, items ...string) Operation {
	for _, i := range items {
		key, value, _ := strings.Cut(i, "=")
		p.Items = append(p.Items, Item{Key: key, Value: value, HasValue: true})
	}
	return Operation{Kind: List, Page: &p}
}

// across returns a transaction that writes a value to two keys in different partitions.
func across(value string) Operation {
	return Operation{Kind: Transact, Key: "(u)", Transaction: &Transaction{Then: []Operation{
		{Kind: Put, Key: "(u)a", Value: value, Blind: true}, {Kind: Put, Key: "(u)b", Value: value, Blind: true},
	}}}
}

func with(outcome Outcome, o Operation) Operation {
	o.Outcome = outcome
	return o
}

func failed(check int, o Operation) Operation {
	o.Transaction.Failed = check
	return o
}

// existed marks the writes of a transaction as having replaced values.
func existed(o Operation) Operation {
	for i := range o.Transaction.Then {
		o.Transaction.Then[i].Found = true
	}
	return o
}

func TestCheckOperationsOnSeveralKeys(t *testing.T) {
	t.Parallel()
	tag := Page{Prefix: "{t}"}
	all := Page{}
	for name, c := range map[string]struct {
		history []Operation
		good    bool
	}{
		"both writes of a transaction are listed": {[]Operation{at(0, 1, pair("1")), at(2, 3, page(tag, "{t}a=1", "{t}b=1"))}, true},
		"one write of a transaction is listed":    {[]Operation{at(0, 9, pair("1")), at(2, 3, page(tag, "{t}a=1"))}, false},
		"one write of an unknown transaction":     {[]Operation{at(0, 9, with(Unknown, pair("1"))), at(2, 3, page(tag, "{t}a=1"))}, false},
		"a stream shows different moments":        {[]Operation{at(0, 9, pair("1")), at(2, 3, page(Page{IsStream: true}, "{t}a=1"))}, true},
		"old and new value in one transaction": {[]Operation{at(0, 1, pair("1")), at(2, 9, existed(pair("2"))),
			at(3, 4, reads("1", "2"))}, false},
		"a transaction is read twice, backwards": {[]Operation{at(0, 1, pair("1")), at(2, 9, existed(pair("2"))),
			at(3, 4, reads("2", "2")), at(5, 6, reads("1", "1"))}, false},
		"an acknowledged transaction is lost":     {[]Operation{at(0, 1, pair("1")), at(2, 3, reads("", ""))}, false},
		"an unknown transaction takes effect":     {[]Operation{at(0, 1, with(Unknown, pair("1"))), at(2, 3, reads("", "")), at(4, 5, reads("1", "1"))}, true},
		"a transaction was not applied, but read": {[]Operation{at(0, 1, with(NotApplied, pair("1"))), at(2, 3, reads("1", "1"))}, false},

		"money moves": {
			[]Operation{
				at(0, 1, sums(-5, 5, "-5", "5", false)),
				at(2, 3, sums(-2, 2, "-7", "7", true)),
				at(4, 5, reads("-7", "7")),
			},
			true,
		},
		"an increment is lost":      {[]Operation{at(0, 1, sums(-5, 5, "-5", "5", false)), at(2, 3, sums(-2, 2, "-2", "7", true))}, false},
		"an increment counts twice": {[]Operation{at(0, 1, sums(-5, 5, "-5", "5", false)), at(2, 3, reads("-10", "10"))}, false},
		"an unknown increment": {[]Operation{at(0, 1, with(Unknown, sums(-5, 5, "", "", false))),
			at(2, 3, sums(-2, 2, "-7", "7", true))}, true},
		"money is made": {[]Operation{at(0, 1, sums(-5, 5, "-5", "5", false)), at(2, 3, with(Unknown, sums(-2, 2, "", "", false))),
			at(4, 5, reads("-5", "7"))}, false},

		"a check of a value holds":       {[]Operation{at(0, 1, pair("1")), at(2, 3, existed(pair("2", Condition{Key: "{t}a", Value: "1"})))}, true},
		"it was run, but no check holds": {[]Operation{at(0, 1, pair("1")), at(2, 3, existed(pair("2", Condition{Key: "{t}a", Value: "0"})))}, false},
		"a check is said to fail, but holds": {[]Operation{at(0, 1, pair("1")),
			at(2, 3, failed(1, pair("2", Condition{Key: "{t}a", Value: "1"})))}, false},
		"the second check fails": {[]Operation{at(0, 1, pair("1")),
			at(2, 3, failed(2, pair("2", Condition{Key: "{t}a"}, Condition{Key: "{t}b", Absent: true}))), at(4, 5, reads("1", "1"))}, true},
		"an ETag is compared": {[]Operation{at(0, 1, Operation{Kind: Put, Key: "{t}a", Value: "1", ETag: "x"}),
			at(2, 3, pair("2", Condition{Key: "{t}a", Value: "1", ETag: "y"}))}, false},
		"an unknown transaction whose check fails": {[]Operation{at(0, 1, pair("1")),
			at(2, 3, with(Unknown, pair("2", Condition{Key: "{t}a", Absent: true}))), at(4, 5, reads("2", "2"))}, false},
		"an unknown transaction that only reads in the end": {
			[]Operation{
				at(0, 1, pair("1")),
				at(2, 3, with(Unknown, Operation{Kind: Transact, Key: "{t}", Transaction: &Transaction{
					Checks: []Condition{{Key: "{t}a", Absent: true}},
					Then:   []Operation{{Kind: Put, Key: "{t}a", Value: "2"}},
					Else:   []Operation{{Kind: Get, Key: "{t}a"}},
				}})),
				at(4, 5, reads("1", "1")),
			},
			true,
		},
		"a value expires, and its lock is taken again": {[]Operation{at(0, 1, Operation{Kind: Put, Key: "{t}a", Value: "1", TTL: time.Second}),
			at(1001, 1002, pair("2", Condition{Key: "{t}a", Absent: true}))}, true},
		"a value that had expired is read again": {[]Operation{at(0, 1, Operation{Kind: Put, Key: "{t}a", Value: "1", TTL: time.Second}),
			at(1001, 1002, failed(1, pair("2", Condition{Key: "{t}a"}))), at(1003, 1004, reads("1", ""))}, false},

		"a list lacks an acknowledged key": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1"}), at(2, 3, page(all))}, false},
		"a page ends before the key":       {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1"}), at(2, 3, page(Page{Last: "j"}))}, true},
		"a page begins behind the key":     {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1"}), at(2, 3, page(Page{After: "k"}))}, true},
		"a page has the key that ends it":  {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1"}), at(2, 3, page(Page{Last: "k"}))}, false},
		"a list has a deleted key": {
			[]Operation{
				at(0, 1, Operation{Kind: Put, Value: "1"}),
				at(2, 3, Operation{Kind: Delete, Found: true}),
				at(4, 5, page(all, "k=1")),
			},
			false,
		},
		"a list has an old value": {
			[]Operation{
				at(0, 1, Operation{Kind: Put, Value: "1"}),
				at(2, 3, Operation{Kind: Put, Value: "2", Found: true}),
				at(4, 5, page(all, "k=1")),
			},
			false,
		},
		"a list has a value that was not written": {[]Operation{at(4, 5, page(all, "k=1"))}, false},
		"a list without values has an old ETag": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", ETag: "x"}),
			at(2, 3, Operation{Kind: Put, Value: "2", ETag: "y", Found: true}),
			at(4, 5, Operation{Kind: List, Page: &Page{Items: []Item{{Key: "k", ETag: "x"}}}})}, false},
		"a list without values": {[]Operation{at(0, 1, Operation{Kind: Put, Value: "1", ETag: "x"}),
			at(4, 5, Operation{Kind: List, Page: &Page{Items: []Item{{Key: "k", ETag: "x"}}}})}, true},
		"a list has the same ETag for another value": {[]Operation{at(0, 9, Operation{Kind: Put, Value: "1", ETag: "x"}),
			at(0, 9, Operation{Kind: Put, Value: "2", Outcome: Unknown}),
			at(4, 5, Operation{Kind: List, Page: &Page{Items: []Item{{Key: "k", ETag: "x", Value: "2", HasValue: true}}}})}, false},
	} {
		v := Check(c.history, 10*time.Second, filepath.Join(t.TempDir(), "visualization.html"))
		if got := v.Good(); got != c.good {
			t.Errorf("%s: good %v, want %v (result %v, violations %v)", name, got, c.good, v.Result, v.Violations)
		}
	}
}

func TestCheckSnapshotsAndRanges(t *testing.T) {
	t.Parallel()
	snapshot := Page{IsSnapshot: true}
	put := func(key string) Operation { return Operation{Kind: Put, Key: key, Value: "1"} }
	remove := func(key string) Operation { return Operation{Kind: Delete, Key: key, Found: true} }
	directories := func(names ...string) Operation {
		return page(Page{IsSnapshot: true, Delimiter: ")", CommonPrefixes: names})
	}

	for name, c := range map[string]struct {
		history []Operation
		good    bool
	}{
		"a snapshot has a transaction":      {[]Operation{at(0, 9, across("1")), at(2, 3, page(snapshot, "(u)a=1", "(u)b=1"))}, true},
		"a snapshot has half a transaction": {[]Operation{at(0, 9, across("1")), at(2, 3, page(snapshot, "(u)a=1"))}, false},
		"a plain page has half of it":       {[]Operation{at(0, 9, across("1")), at(2, 3, page(Page{}, "(u)a=1"))}, true},
		"a snapshot has only the later write": {[]Operation{at(1, 2, put("(u)a")), at(3, 4, put("(u)b")),
			at(0, 9, page(snapshot, "(u)b=1"))}, false},
		"two snapshots disagree on the order of writes": {[]Operation{at(0, 9, put("(u)a")), at(0, 9, put("(u)b")),
			at(0, 9, page(snapshot, "(u)a=1")), at(0, 9, page(snapshot, "(u)b=1"))}, false},

		"a key is the exclusive bound":       {[]Operation{at(0, 1, put("k")), at(2, 3, page(Page{Before: "k"}))}, true},
		"a key below the bound is missing":   {[]Operation{at(0, 1, put("k")), at(2, 3, page(Page{Before: "l"}))}, false},
		"a reverse page ends above a key":    {[]Operation{at(0, 1, put("k")), at(2, 3, page(Page{First: "l"}))}, true},
		"a reverse page lacks its last name": {[]Operation{at(0, 1, put("k")), at(2, 3, page(Page{First: "k"}))}, false},

		"a common prefix stands for a key": {[]Operation{at(0, 1, put("(u)a")), at(2, 3, directories("(u)"))}, true},
		"a common prefix is missing":       {[]Operation{at(0, 1, put("(u)a")), at(2, 3, directories())}, false},
		"a common prefix was never used":   {[]Operation{at(2, 3, directories("(u)"))}, false},
		"a common prefix has lost its keys": {[]Operation{at(0, 1, put("(u)a")), at(2, 3, remove("(u)a")),
			at(4, 5, directories("(u)"))}, false},
		"a common prefix is missing while its key moves": {[]Operation{at(0, 1, put("(u)a")), at(3, 4, put("(u)b")),
			at(5, 6, remove("(u)a")), at(2, 9, directories())}, false},
		"a page begins after a common prefix": {[]Operation{at(0, 1, put("(u)a")), at(2, 3, page(Page{Delimiter: ")", After: "(u)"}))}, true},
		"a common prefix spans units": {[]Operation{at(0, 1, put("d/1")), at(0, 1, put("d/2")), at(2, 3, remove("d/1")),
			at(4, 5, page(Page{Delimiter: "/", CommonPrefixes: []string{"d/"}}))}, true},
	} {
		v := Check(c.history, 10*time.Second, filepath.Join(t.TempDir(), "visualization.html"))
		if got := v.Good(); got != c.good {
			t.Errorf("%s: good %v, want %v (result %v, violations %v)", name, got, c.good, v.Result, v.Violations)
		}
	}
}

func TestTransactionAsText(t *testing.T) {
	t.Parallel()
	o := at(0, 1, failed(1, pair("1", Condition{Key: "{t}a"})))
	if got, want := o.String(), "if {t}a, (it did not hold) then {t}a: put 1; {t}b: put 1; -> applied"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}
}

func TestCheckRestoredPages(t *testing.T) {
	t.Parallel()
	const second = time.Second
	for _, test := range []struct {
		name   string
		ttl    time.Duration // of the value "current"
		items  []Item
		age    time.Duration
		isGood bool
	}{
		{"the current value", 0, []Item{{Key: "k", Value: "current"}}, 0, true},
		{"an earlier value", 0, []Item{{Key: "k", Value: "earlier"}}, 0, false},
		{"a later value", 0, []Item{{Key: "k", Value: "later"}}, 0, false},
		{"a foreign key", 0, []Item{{Key: "k", Value: "current"}, {Key: "other", Value: "v"}}, 0, false},
		{"a lost key", 0, nil, time.Hour, false},
		{"an invented TTL", 0, []Item{{Key: "k", Value: "current", TTL: second}}, 0, false},
		{"the remaining TTL", time.Minute, []Item{{Key: "k", Value: "current", TTL: 58 * second}}, 0, true},
		{"a lost TTL", time.Minute, []Item{{Key: "k", Value: "current"}}, 0, false},
		{"a longer TTL", time.Minute, []Item{{Key: "k", Value: "current", TTL: 61 * second}}, 0, false},
		{"a shorter TTL", time.Minute, []Item{{Key: "k", Value: "current", TTL: second}}, 0, false},
		{"an expiry after the restore", time.Minute, nil, time.Minute, true},
		{"an early expiry", time.Minute, nil, second, false},
	} {
		for i := range test.items {
			test.items[i].HasValue = true
		}

		verdict := Check([]Operation{
			at(1, 2, Operation{Kind: Put, Key: "k", Value: "earlier"}),
			at(3, 4, Operation{Kind: Put, Key: "k", Value: "current", TTL: test.ttl, Found: true}),
			at(5, 6, Operation{Kind: List, Page: &Page{IsRestored: true, Age: test.age, Items: test.items}}),
			at(7, 8, Operation{Kind: Put, Key: "k", Value: "later", Found: true}),
		}, time.Minute, filepath.Join(t.TempDir(), "history.html"))
		if verdict.Good() != test.isGood {
			t.Errorf("%s: got %+v, want good: %t", test.name, verdict, test.isGood)
		}
	}
}
