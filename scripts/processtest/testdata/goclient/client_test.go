// Package goclient uses a client that oapi-codegen has generated from openapi.yaml. TestGeneratedGoClient generates
// the client, starts a cluster, and runs these tests.
package goclient

import (
	"context"
	"encoding/json"
	"flag"
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/scripts/goclient/api"
)

var (
	nodeURL        = flag.String("node", "", "the URL of a node")
	coordinatorURL = flag.String("coordinator", "", "the URL of a coordinator")
)

func connect(t *testing.T, url string) *api.ClientWithResponses {
	t.Helper()
	c, err := api.NewClientWithResponses(url)
	must(t, err)
	return c
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A response is the result of any generated call.
type response interface {
	StatusCode() int
	GetBody() []byte
}

// wantStatus ends the test unless the client has decoded a response with this status.
func wantStatus(t *testing.T, got response, err error, want int) {
	t.Helper()
	if err != nil {
		t.Fatalf("got the error %q, want status %d", err, want)
	}
	if got.StatusCode() != want {
		t.Fatalf("got status %d %s, want %d", got.StatusCode(), got.GetBody(), want)
	}
}

// wantEqual compares values, also through pointers.
func wantEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		gotText, _ := json.Marshal(got)
		wantText, _ := json.Marshal(want)
		t.Errorf("%s: got %s, want %s", what, gotText, wantText)
	}
}

// create writes a key that has no value yet, and returns its ETag.
func create(t *testing.T, c *api.ClientWithResponses, key, contentType, value string) *api.ETag {
	t.Helper()
	put, err := c.PutValueWithBodyWithResponse(t.Context(), key, nil, contentType, strings.NewReader(value))
	wantStatus(t, put, err, http.StatusCreated)
	return put.Headers201.ETag
}

// A value is opaque whatever its type is. In particular, the client must not decode JSON as a problem.
func TestValuesAreReturnedUnchanged(t *testing.T) {
	c := connect(t, *nodeURL)
	for _, test := range []struct{ name, key, contentType, value string }{
		{"bytes", "values/bytes", "application/octet-stream", "\x00\xff"},
		{"empty", "values/empty", "text/plain", ""},
		{"JSON object", "values/object", "application/json", `{"code": "mine"}`},
		{"JSON array", "values/array", "application/json", `[1, 2]`},
		{"JSON lines", "values/lines", "application/x-ndjson", "{}\n{}\n"},
		{"key with reserved characters", "values/a b+c%d?e#f", "text/plain", "v"},
		{"key that is no clean path", "values//a/../b", "text/plain", "v"},
		{"key that is not UTF-8", "values/\x00\xff", "text/plain", "v"},
	} {
		t.Run(test.name, func(t *testing.T) {
			etag := create(t, c, test.key, test.contentType, test.value)

			get, err := c.GetValueWithResponse(t.Context(), test.key, nil)
			wantStatus(t, get, err, http.StatusOK)
			wantEqual(t, "value", string(get.Body), test.value)
			wantEqual(t, "content type", get.ContentType(), test.contentType)
			wantEqual(t, "ETag", get.Headers200.ETag, etag)
			if code := problemCode(get); code != "" {
				t.Errorf("got a problem with the code %q, want none", code)
			}
		})
	}
}

// problemCode returns the code of the problem that the client has decoded, or "". A response has a field for the
// problem of each status.
func problemCode(r response) string {
	for _, field := range reflect.ValueOf(r).Elem().Fields() {
		if problem, ok := field.Interface().(*api.Problem); ok && problem != nil {
			return problem.Code
		}
	}
	return ""
}

func TestConditions(t *testing.T) {
	c := connect(t, *nodeURL)
	const key = "conditions"
	first := create(t, c, key, "text/plain", "1")
	ifFirst := &api.PutValueParams{IfMatch: first, HoldfastExplain: new("1")}

	put, err := c.PutValueWithBodyWithResponse(t.Context(), key, ifFirst, "text/plain", strings.NewReader("2"))
	wantStatus(t, put, err, http.StatusOK)
	wantEqual(t, "role", put.Headers200.HoldfastRole, new("primary"))
	second := put.Headers200.ETag

	put, err = c.PutValueWithBodyWithResponse(t.Context(), key, ifFirst, "text/plain", strings.NewReader("3"))
	wantStatus(t, put, err, http.StatusPreconditionFailed)
	wantEqual(t, "code", put.ApplicationproblemJSON412.Code, "precondition-failed")
	wantEqual(t, "current ETag", put.Headers412.ETag, second)

	get, err := c.GetValueWithResponse(t.Context(), key, &api.GetValueParams{IfNoneMatch: second})
	wantStatus(t, get, err, http.StatusNotModified)

	deleted, err := c.DeleteValueWithResponse(t.Context(), key, &api.DeleteValueParams{IfMatch: second})
	wantStatus(t, deleted, err, http.StatusNoContent)
	wantEqual(t, "existed", deleted.Headers204.HoldfastExisted, "true")
}

func TestProblemsHaveCodes(t *testing.T) {
	c := connect(t, *nodeURL)

	get, err := c.GetValueWithResponse(t.Context(), "absent", nil)
	wantStatus(t, get, err, http.StatusNotFound)
	wantEqual(t, "code of an absent key", get.ApplicationproblemJSON404.Code, "key-not-found")

	touch, err := c.SetTTLWithResponse(t.Context(), "absent", &api.SetTTLParams{Ttl: "soon"})
	wantStatus(t, touch, err, http.StatusBadRequest)
	wantEqual(t, "code of an invalid TTL", touch.ApplicationproblemJSON400.Code, "bad-ttl")

	// The operation does not list this status, which any request may get.
	get, err = c.GetValueWithResponse(t.Context(), "absent", nil, func(_ context.Context, r *http.Request) error {
		r.Host = "other.example"
		return nil
	})
	wantStatus(t, get, err, http.StatusMisdirectedRequest)
	wantEqual(t, "code of a foreign host", problemCode(get), "host-not-allowed")
}

// The responses to HEAD have the content type of GET, but no body that the client could decode.
func TestHead(t *testing.T) {
	c := connect(t, *nodeURL)
	const key = "head"

	head, err := c.HeadValueWithResponse(t.Context(), key, nil)
	wantStatus(t, head, err, http.StatusNotFound)

	etag := create(t, c, key, "application/json", "{}")
	head, err = c.HeadValueWithResponse(t.Context(), key, nil)
	wantStatus(t, head, err, http.StatusOK)
	wantEqual(t, "ETag", head.Headers200.ETag, etag)

	head, err = c.HeadValueWithResponse(t.Context(), key, &api.HeadValueParams{IfMatch: new(`"0badcafe-1"`)})
	wantStatus(t, head, err, http.StatusPreconditionFailed)
	wantEqual(t, "current ETag", head.Headers412.ETag, etag)
}

// A float32 would round a long TTL to a multiple of 32 s.
func TestExpiryKeepsItsPrecision(t *testing.T) {
	c := connect(t, *nodeURL)
	const key = "expiry"
	create(t, c, key, "text/plain", "v")

	touch, err := c.SetTTLWithResponse(t.Context(), key, &api.SetTTLParams{Ttl: "3659d1s"})
	wantStatus(t, touch, err, http.StatusOK)

	get, err := c.GetValueWithResponse(t.Context(), key, nil)
	wantStatus(t, get, err, http.StatusOK)
	sent, err := strconv.ParseFloat(get.HTTPResponse.Header.Get("Holdfast-Expires-In"), 64)
	must(t, err)
	wantEqual[any](t, "seconds until the expiry", *get.Headers200.HoldfastExpiresIn, sent)
}

func TestListInPages(t *testing.T) {
	c := connect(t, *nodeURL)
	create(t, c, "list/a", "text/plain", "1")
	create(t, c, "list/b\xff", "text/plain", "2")
	create(t, c, "list/c", "text/plain", "\xfe")
	params := &api.ListKeysParams{Prefix: new("list/"), Values: new(true), Limit: new(2)}

	list, err := c.ListKeysWithResponse(t.Context(), params)
	wantStatus(t, list, err, http.StatusOK)
	wantEqual(t, "items of the first page", len(list.JSON200.Items), 2)
	wantEqual(t, "first value", list.JSON200.Items[0].Value, new("1"))
	wantEqual(t, "second key", list.JSON200.Items[1].KeyBase64, new([]byte("list/b\xff")))

	params.AfterBase64 = list.JSON200.NextBase64
	list, err = c.ListKeysWithResponse(t.Context(), params)
	wantStatus(t, list, err, http.StatusOK)
	wantEqual(t, "items of the second page", len(list.JSON200.Items), 1)
	wantEqual(t, "third value", list.JSON200.Items[0].ValueBase64, new([]byte("\xfe")))

	deleted, err := c.DeleteKeysWithResponse(t.Context(), &api.DeleteKeysParams{Prefix: new("list/")})
	wantStatus(t, deleted, err, http.StatusOK)
	wantEqual(t, "deleted keys", deleted.JSON200.Deleted, 3)
}

func TestTransactionAndBatch(t *testing.T) {
	c := connect(t, *nodeURL)
	key := new("counter")
	request := api.TxnRequest{
		Checks: &[]api.Check{{Key: key, Absent: new(api.CheckAbsent(true))}},
		Then:   &[]api.Operation{{Op: "increment", Key: key, Delta: new(int64(2))}},
	}

	txn, err := c.RunTransactionWithResponse(t.Context(), nil, request)
	wantStatus(t, txn, err, http.StatusOK)
	wantEqual(t, "the first transaction succeeded", txn.JSON200.Succeeded, true)
	wantEqual(t, "new value", txn.JSON200.Results[0].Value, new("2"))

	txn, err = c.RunTransactionWithResponse(t.Context(), nil, request)
	wantStatus(t, txn, err, http.StatusOK)
	wantEqual(t, "failed check of the second transaction", txn.JSON200.FailedCheck, new(0))

	reads := []api.Operation{{Op: "get", Key: key}, {Op: "get", Key: new("absent")}}
	batch, err := c.RunBatchWithResponse(t.Context(), nil, api.BatchRequest{Operations: reads})
	wantStatus(t, batch, err, http.StatusOK)
	wantEqual(t, "value in the batch", batch.JSON200.Results[0].Value, new("2"))
	wantEqual(t, "code in the batch", batch.JSON200.Results[1].Code, new("key-not-found"))
}

func TestWatch(t *testing.T) {
	c := connect(t, *nodeURL)
	const key = "watched"
	etag := create(t, c, key, "text/plain", "v")

	// WatchKeysWithResponse would wait for the end of the stream.
	params := &api.WatchKeysParams{Key: new(key), Initial: new(true)}
	stream, err := c.WatchKeys(t.Context(), params, func(_ context.Context, r *http.Request) error {
		r.Header.Set("Accept", "application/x-ndjson")
		return nil
	})
	must(t, err)
	defer stream.Body.Close()

	for messages := json.NewDecoder(stream.Body); ; {
		var message api.WatchMessage
		must(t, messages.Decode(&message))
		for _, event := range message.Events {
			item, err := event.AsItemEvent()
			must(t, err)
			switch item.Type {
			case "item":
				wantEqual(t, "ETag", item.Etag, *etag)
				return
			case "synced":
				t.Fatal("the initial contents are empty, want one item")
			}
		}
	}
}

func TestDescribeAndAdministerCluster(t *testing.T) {
	for kind, url := range map[string]string{"node": *nodeURL, "coordinator": *coordinatorURL} {
		t.Run(kind, func(t *testing.T) {
			c := connect(t, url)

			ready, err := c.IsReadyWithResponse(t.Context(), nil)
			wantStatus(t, ready, err, http.StatusOK)

			status, err := c.GetStatusWithResponse(t.Context(), nil)
			wantStatus(t, status, err, http.StatusOK)
			wantEqual(t, "nodes in the status", len(status.JSON200.Nodes), 1)
		})
	}

	c := connect(t, *coordinatorURL)
	weight, err := c.SetWeightWithResponse(t.Context(), "n1", nil, api.SetWeightJSONRequestBody{Weight: 2})
	wantStatus(t, weight, err, http.StatusOK)

	drain, err := c.DrainNodeWithResponse(t.Context(), "n9", nil)
	wantStatus(t, drain, err, http.StatusConflict)
	wantEqual(t, "code of an unknown node", drain.ApplicationproblemJSON409.Code, "rejected")
}
