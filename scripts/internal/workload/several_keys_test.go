package workload

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

// severalKeys returns a client of a server, and what it records.
func severalKeys(t *testing.T, handler http.HandlerFunc) (*SeveralKeys, *[]history.Operation) {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	recorded := &[]history.Operation{}
	return &SeveralKeys{
		Session: &Session{Start: time.Now(), Random: rand.New(rand.NewPCG(1, 2)), Values: new(atomic.Int64), Retries: new(atomic.Int64)},
		Node:    func() (name, address string) { return "n1", server.URL },
		Keys:    func() KeySet { return KeySet{Prefix: "k-", Keys: []string{"k-1", "k-2"}} },
		Record:  func(o history.Operation) { *recorded = append(*recorded, o) },
		Timeout: 2 * time.Second,
	}, recorded
}

func TestBatchResultsBecomeOutcomes(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		kind       history.Kind
		result     jsonResult
		want       history.Outcome
		found      bool
		unexpected bool
	}{
		{kind: history.Get, result: jsonResult{Status: 200, ETag: "x", Value: "1"}, want: history.Applied, found: true},
		{kind: history.Get, result: jsonResult{Status: 404}, want: history.Applied},
		{kind: history.Put, result: jsonResult{Status: 200, ETag: "x"}, want: history.Applied},
		{kind: history.Put, result: jsonResult{Status: 404}, unexpected: true},
		{kind: history.Touch, result: jsonResult{Status: 200, ETag: "x"}, want: history.Applied, found: true},
		{kind: history.Delete, result: jsonResult{Status: 200, Existed: true}, want: history.Applied, found: true},
		{kind: history.Create, result: jsonResult{Status: 412}, want: history.ConditionFailed},
		{kind: history.Put, result: jsonResult{Status: 412}, unexpected: true}, // it had no condition
		{kind: history.Put, result: jsonResult{Status: 504}, want: history.Unknown},
		{kind: history.Get, result: jsonResult{Status: 504}, unexpected: true},
		{kind: history.Put, result: jsonResult{Status: 503}, want: history.NotApplied},
		{kind: history.Put, result: jsonResult{Status: 500}, unexpected: true},
	} {
		o := history.Operation{Kind: test.kind}
		unexpected := setBatchResult(&o, &test.result)
		if unexpected != test.unexpected {
			t.Errorf("%s with %+v: got unexpected %t, want %t", test.kind, test.result, unexpected, test.unexpected)
		}
		if unexpected {
			continue
		}

		if o.Outcome != test.want {
			t.Errorf("%s with %+v: got the outcome %s, want %s", test.kind, test.result, o.Outcome, test.want)
		}
		if o.Found != test.found {
			t.Errorf("%s with %+v: got found %t, want %t", test.kind, test.result, o.Found, test.found)
		}
	}
}

// A request whose connection breaks may have been applied, also if the next connection is refused.
func TestBrokenConnectionIsUnknownOutcome(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	c, recorded := severalKeys(t, func(http.ResponseWriter, *http.Request) {
		requests.Add(1)
		panic(http.ErrAbortHandler)
	})
	o := history.Operation{Kind: history.Transact, Transaction: &history.Transaction{Then: []history.Operation{{Kind: history.Put, Key: "{a}1"}}}}

	if _, err := c.sendTransaction(&o, newJSONTransaction(o.Transaction), "name"); err != nil {
		t.Fatal(err)
	}
	if o.Outcome != history.Unknown {
		t.Errorf("got the outcome %s without a response, want unknown", o.Outcome)
	}
	if got := requests.Load(); got != 1 {
		t.Errorf("got %d requests, want 1", got)
	}

	c.Node = func() (name, address string) { return "n1", "http://127.0.0.1:1" }
	if _, err := c.sendTransaction(&o, newJSONTransaction(o.Transaction), "name"); err != nil || o.Outcome != history.NotApplied {
		t.Errorf("got %s, %v from a closed port, want not applied", o.Outcome, err)
	}
	if len(*recorded) > 0 {
		t.Errorf("recorded %v", *recorded)
	}
}

func TestTransactionResults(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		response string
		failed   int
		wrong    bool
	}{
		"all checks held": {response: `{"succeeded":true,"results":[{"existed":true,"etag":"x"}]}`},
		"a check failed":  {response: `{"succeeded":false,"failed_check":0,"results":[{"existed":true,"etag":"x","value":"7"},{"existed":false}]}`, failed: 1},
		"no failed check": {response: `{"succeeded":false,"results":[{},{}]}`, wrong: true},
		"too few results": {response: `{"succeeded":true,"results":[]}`, wrong: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, _ := severalKeys(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, test.response) })
			o := history.Operation{Kind: history.Transact, Transaction: &history.Transaction{
				Checks: []history.Condition{{Key: "a", Value: "1"}}, Then: []history.Operation{{Kind: history.Put, Key: "a", Value: "2"}},
				Else: []history.Operation{{Kind: history.Get, Key: "a"}, {Kind: history.Get, Key: "b"}},
			}}

			_, err := c.sendTransaction(&o, newJSONTransaction(o.Transaction), "name")
			if (err != nil) != test.wrong || (err == nil && o.Transaction.Failed != test.failed) {
				t.Fatalf("got %s, %v, want failed check %d, error %t", &o, err, test.failed, test.wrong)
			}
			if test.failed == 0 {
				return
			}

			reads := o.Transaction.Else
			if reads[0].Read != "7" || !reads[0].Found {
				t.Errorf("get a: got %q, found %t, want 7, found", reads[0].Read, reads[0].Found)
			}
			if reads[1].Found {
				t.Error("get b: got a value, want none")
			}
		})
	}
}

func TestRetriedTransactionMustGetSameResponse(t *testing.T) {
	t.Parallel()
	n := 0
	c, _ := severalKeys(t, func(w http.ResponseWriter, _ *http.Request) {
		n++
		fmt.Fprintf(w, `{"succeeded":true,"results":[{"existed":true,"etag":"%d"}]}`, n)
	})
	o := history.Operation{Kind: history.Transact, Transaction: &history.Transaction{Then: []history.Operation{{Kind: history.Put, Key: "a", Value: "2"}}}}

	first, err := c.sendTransaction(&o, newJSONTransaction(o.Transaction), "name")
	if err != nil {
		t.Fatal(err)
	}
	if err := c.retryTransaction(&o, newJSONTransaction(o.Transaction), "name", first); err == nil {
		t.Error("another ETag in the retry's response is no error")
	}
}

func TestLists(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		pages []string
		lines bool
		query listQuery
		want  string // the operations, or the error
	}{
		"pages": {pages: []string{`{"items":[{"key":"k-1","etag":"x","value":"v"}],"next":"k-1"}`, `{"items":[{"key":"k-2","etag":"y","value":"v"}]}`},
			want: `list "" after "" to "k-1" -> k-1=v, list "" after "k-1" to "" -> k-2=v`},
		"not in order":   {pages: []string{`{"items":[{"key":"k-2","etag":"x"},{"key":"k-1","etag":"y"}]}`}, want: `it has "k-1" behind "k-2"`},
		"next goes back": {pages: []string{`{"items":[{"key":"k-2","etag":"x"}],"next":"k-2"}`, `{"items":[],"next":"k-1"}`}, want: `next is "k-1"`},
		"reverse pages": {
			query: listQuery{isReverse: true, delimiter: "/"},
			pages: []string{`{"items":[{"key":"c","value":"v"}],"common_prefixes":["b/"],"next":"b/"}`, `{"items":[{"key":"a","value":"v"}]}`},
			want:  `from "b/" before "" with delimiter "/" -> c=v b/..., list "" after "" to "" from "" before "b/" with delimiter "/" -> a=v`,
		},
		"not in reverse order":    {query: listQuery{isReverse: true}, pages: []string{`{"items":[{"key":"a"},{"key":"b"}]}`}, want: `"b" behind "a"`},
		"the bound is listed":     {query: listQuery{before: "a"}, pages: []string{`{"items":[{"key":"a"}]}`}, want: "not asked for"},
		"a key is not summarized": {query: listQuery{delimiter: "/"}, pages: []string{`{"items":[{"key":"a/b"}]}`}, want: "not asked for"},
		"a key follows next":      {pages: []string{`{"items":[{"key":"b"}],"next":"a"}`}, want: "the page goes on"},
		"no snapshot":             {query: listQuery{wantsSnapshots: true}, pages: []string{`{"items":[]}`}, want: "no snapshot"},
		"stream": {
			lines: true,
			pages: []string{`{"key":"k-1","etag":"x","value":"v"}` + "\n" + `{"end":true}`},
			want:  `list "" after "" to "" -> k-1=v`,
		},
		"a cut stream": {lines: true, pages: []string{`{"key":"k-1","etag":"x","value":"v"}`}, want: "no last line"},
		"a broken stream": {
			lines: true,
			pages: []string{
				`{"key":"k-1","etag":"x","value":"v"}` + "\n" + `{"error":{"detail":"d"},"next":"k-1"}`,
				`{"end":true}`,
			},
			want: `list "" after "" to "k-1" -> k-1=v, list "" after "k-1" to "" ->`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			next := 0
			c, recorded := severalKeys(t, func(w http.ResponseWriter, _ *http.Request) {
				fmt.Fprintln(w, test.pages[next])
				next++
			})

			q := test.query
			q.isStream = test.lines
			q.hasValues = true
			q.pages = 9
			err := c.listPages(q)
			var got []string
			for _, o := range *recorded {
				got = append(got, o.String())
			}
			if text := strings.Join(got, ", ") + fmt.Sprint(err); !strings.Contains(text, test.want) || (err == nil && next != len(test.pages)) {
				t.Errorf("got %s after %d requests, want %s", text, next, test.want)
			}
		})
	}
}
