package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

func TestListPages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		for _, key := range []string{"a", "b/1", "b/2", "c", "\xff"} {
			n.do("PUT", "/v1/kv/"+strings.ReplaceAll(key, "\xff", "%ff")+"?ttl=1m", "of "+key, "Content-Type", "text/plain").want(t, 201, "")
		}

		for query, want := range map[string]string{
			"":                             `a b/1 b/2 c ""`,
			"?limit=2":                     `a b/1 next=b/1`,
			"?limit=2&after=b/1":           `b/2 c next=c`,
			"?prefix=b/":                   `b/1 b/2`,
			"?prefix=b%2F&after=b/":        `b/1 b/2`,
			"?delimiter=/":                 `a c "" prefixes=b/`,
			"?delimiter=/&limit=2":         `a next=b/ prefixes=b/`,
			"?delimiter=/&after=b/":        `c ""`,
			"?prefix_base64=/w==":          `""`,
			"?prefix=none":                 ``,
			"?prefix=b&consistency=stale":  `b/1 b/2`,
			"?after=c&limit=1&values=true": `""`,
		} {
			r := n.do("GET", "/v1/kv"+query, "").want(t, 200, "")
			var page listPage
			if err := json.Unmarshal(r.body, &page); err != nil {
				t.Fatalf("%s: %v in %s", query, err, r.body)
			}

			var got []string
			for _, i := range page.Items {
				if i.Key.Text == "" {
					i.Key.Text = `""`
				}
				got = append(got, i.Key.Text)

				item := fmt.Sprintf("%s: item %s", query, i.Key.Text)
				if i.ETag == "" {
					t.Errorf("%s: got no ETag, want one", item)
				}
				if i.ContentType != "text/plain" {
					t.Errorf("%s: got content type %q, want text/plain", item, i.ContentType)
				}
				if i.ExpiresIn == nil {
					t.Errorf("%s: got no expiry, want 1m", item)
				} else if *i.ExpiresIn != mapjson.Seconds(time.Minute) {
					t.Errorf("%s: got an expiry in %v, want 1m", item, time.Duration(*i.ExpiresIn))
				}
				hasValue := i.Value != nil || i.ValueBase64 != nil
				if wantValue := strings.Contains(query, "values"); hasValue != wantValue {
					t.Errorf("%s: got a value: %t, want %t", item, hasValue, wantValue)
				}
			}

			if page.Next != "" {
				got = append(got, "next="+page.Next)
			}
			if page.CommonPrefixes != nil {
				got = append(got, "prefixes="+strings.Join(page.CommonPrefixes, ","))
			}
			if strings.Join(got, " ") != want {
				t.Errorf("%s: got %s, want %s", query, strings.Join(got, " "), want)
			}
		}

		for query, code := range map[string]string{
			"?limit=0": "bad-limit", "?limit=10001": "bad-limit", "?limit=x": "bad-limit",
			"?delimiter=": "bad-delimiter", "?delimiter=" + strings.Repeat("x", 65): "bad-delimiter",
			"?prefx=a": "bad-parameter", "?prefix=a&prefix=b": "bad-parameter", "?prefix=a;x": "bad-parameter", "?prefix=a&prefix_base64=YQ==": "bad-parameter",
			"?prefix_base64=*": "bad-parameter", "?values=yes": "bad-parameter", "?confirm=all": "bad-parameter", "?timeout=2h": "bad-timeout",
		} {
			n.do("GET", "/v1/kv"+query, "").want(t, 400, code)
		}
	})
}

// Groups and prefixes that other systems got wrong: each key and each common prefix comes once. A |
// separates pages.
func TestListGroups(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const bytesAtTheEnd = "a a\xff a\xff\x00 a\xff\xffz b \xff \xff\xff"
		for _, test := range []struct{ keys, query, after, limit, want string }{
			{"aaa/aaa bbb/bbb ccc/ccc", "", "111", "2", "aaa/aaa bbb/bbb | ccc/ccc"},
			{"asdf boo/bar boo/baz/x cquux/thud cquux/bla", "delimiter=/", "boo/", "1", "cquux/"},
			{"a::b::1 a::b::2 a::c", "prefix=a::b&delimiter=::", "", "9", "a::b::"},
			{"a-1 a-2 b", "delimiter=-", "", "1", "a- | b"},
			{bytesAtTheEnd, "prefix=a%FF", "", "9", "a\xff a\xff\x00 a\xff\xffz"},
			{bytesAtTheEnd, "prefix=%FF", "", "9", "\xff \xff\xff"},
			{bytesAtTheEnd, "prefix=%FF%FF", "", "9", "\xff\xff"},
		} {
			n := serve(t, newFakeBackend("n4"), Limits{})
			for key := range strings.SplitSeq(test.keys, " ") {
				n.do("PUT", "/v1/kv/"+url.PathEscape(key), "v").want(t, 201, "")
			}

			var got []string
			for after := test.after; ; {
				var page listPage
				path := "/v1/kv?" + test.query + "&limit=" + test.limit + "&after=" + url.QueryEscape(after)
				if err := json.Unmarshal(n.do("GET", path, "").want(t, 200, "").body, &page); err != nil {
					t.Fatal(err)
				}
				for _, i := range page.Items {
					got = append(got, string(i.Bytes()))
				}
				got = append(got, page.CommonPrefixes...)
				if after = page.Next; after == "" {
					break
				}
				got = append(got, "|")
			}

			if strings.Join(got, " ") != test.want {
				t.Errorf("%q with %s: got %q, want %q", test.keys, test.query, got, test.want)
			}
		}
	})
}

func TestListStream(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		n := serve(t, f, Limits{})
		for i := range 25 {
			n.do("PUT", fmt.Sprintf("/v1/kv/k%02d", i), "v").want(t, 201, "")
		}

		n.do("GET", "/v1/kv?limit=10", "", "Accept", "application/x-ndjson").want(t, 400, "bad-limit")
		r := n.do("GET", "/v1/kv?values=true", "", "Accept", "text/plain", "Accept", "application/x-ndjson").want(t, 200, "")
		lines := strings.Split(strings.TrimSpace(string(r.body)), "\n")
		if len(lines) != 26 {
			t.Fatalf("got %d lines, which end with %q; want 25 keys and the end",
				len(lines), lines[max(0, len(lines)-2):])
		}
		if !strings.Contains(lines[24], `"key":"k24"`) || !strings.Contains(lines[24], `"value":"v"`) {
			t.Errorf("got the last item %s, want key k24 with value v", lines[24])
		}
		if want := `{"end":true}`; lines[25] != want {
			t.Errorf("got the last line %s, want %s", lines[25], want)
		}

		f.mu.Lock()
		f.listFails = true
		f.mu.Unlock()
		n.do("GET", "/v1/kv?timeout=50ms", "", "Accept", "application/x-ndjson").want(t, 503, "unavailable")
	})
}

func TestDeletePrefix(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		for i := range 25 {
			n.do("PUT", fmt.Sprintf("/v1/kv/k%02d", i), "v").want(t, 201, "")
		}

		for query, code := range map[string]string{
			"": "confirmation-needed", "?prefix=": "confirmation-needed",
			"?prefix=&confirm=all": "bad-parameter", "?confirm=all&prefix_base64=aw==": "bad-parameter",
			"?prefix=k&delimiter=/": "bad-parameter", "?prefix=k&values=true": "bad-parameter",
		} {
			n.do("DELETE", "/v1/kv"+query, "").want(t, 400, code)
		}
		n.do("DELETE", "/v1/kv?prefix=k", "", "If-Match", "*").want(t, 400, "unsupported-condition")

		for _, want := range []string{`{"deleted":10,"next":"k09"}`, `{"deleted":10,"next":"k19"}`, `{"deleted":5}`} {
			query, _, _ := strings.Cut(want, ",")
			after := map[string]string{`{"deleted":5}`: "&after=k19"}[want]
			if r := n.do("DELETE", "/v1/kv?prefix=k&limit=10"+after, "").want(t, 200, ""); strings.TrimSpace(string(r.body)) != want {
				t.Errorf("%s: got %s, want %s", query, r.body, want)
			}
		}

		// The primary first does not respond, and then rejects the deletion.
		n.do("PUT", "/v1/kv/other", "v").want(t, 201, "")
		n.mu.Lock()
		n.send = func(partition.NodeID, replica.Operation, func(replica.Response, routing.Delivery)) {}
		n.mu.Unlock()
		n.do(http.MethodDelete, "/v1/kv?prefix=o&timeout=50ms", "").want(t, 504, "outcome-unknown")
		for outcome, status := range map[replica.Outcome]int{replica.Overloaded: 429, replica.TimedOut: 503} { // nothing is unknown
			n.mu.Lock()
			n.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
				done(replica.Response{Outcome: outcome, Epoch: op.Epoch}, routing.Replied)
			}
			n.mu.Unlock()
			n.do(http.MethodDelete, "/v1/kv?prefix=o&timeout=50ms", "").want(t, status, "")
		}

		n.mu.Lock()
		n.send = nil
		n.mu.Unlock()
		if r := n.do(http.MethodDelete, "/v1/kv?confirm=all", "").want(t, 200, ""); !reflect.DeepEqual(strings.TrimSpace(string(r.body)), `{"deleted":1}`) {
			t.Errorf("delete all: got %s, want 1 key", r.body)
		}

		// Every request that was run is noted under its prefix, including those that failed.
		stopped, stop := context.WithCancel(t.Context())
		stop()
		noted := map[string][3]int64{}
		n.gateway.requests.Deletions.Run(stopped, func(_ context.Context, all []partition.Deletion) bool {
			for _, d := range all {
				noted[string(d.Prefix)] = [3]int64{d.Keys, d.Requests, d.Failed}
			}
			return true
		})
		if want := map[string][3]int64{"k": {25, 3, 0}, "o": {0, 3, 3}, "": {1, 1, 0}}; !reflect.DeepEqual(noted, want) {
			t.Errorf("the events get the keys, requests and failures %v, want %v", noted, want)
		}
	})
}

// Lists that wait for a partition hold no memory for nodes that they do not ask.
func TestWaitingListsLeaveMemoryToReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		m := newFakeMap(2, 1, "n2")
		for i := len(m.Nodes); i < 130; i++ {
			m.Nodes = append(m.Nodes, partition.Node{ID: partition.NodeID(fmt.Sprint("x", i))})
		}
		f.setMap(m)
		f.values["healthy"] = fakeValue{value: make([]byte, 100<<10), sequence: 1}
		f.listFails = true
		n := serve(t, f, Limits{})

		var lists sync.WaitGroup
		for range 200 {
			lists.Go(func() { n.do("GET", "/v1/kv?values=true&timeout=5s", "").want(t, 503, "unavailable") })
		}
		synctest.Wait()
		n.do("GET", "/v1/kv/healthy", "").want(t, 200, "")
		lists.Wait()
	})
}
