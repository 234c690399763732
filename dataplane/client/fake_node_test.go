package client_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// fakeNode responds as a node does. It has the keys in memory, and serves every request of the client. Values
// do not expire. The tests in clustertest compare the client with real nodes.
type fakeNode struct {
	faults watchFaults // the zero value has none

	mu      sync.Mutex
	items   map[string]fakeItem
	log     [fakePartitions][]fakeEntry
	changed chan struct{}     // closed after the next change
	results map[string][]byte // the results of transactions, by Idempotency-Key
}

const fakePartitions = 8

// fakeItem is the JSON of a key.
type fakeItem struct {
	Key         string   `json:"key,omitempty"`
	ETag        string   `json:"etag,omitempty"`
	Size        int      `json:"size,omitempty"`
	ContentType string   `json:"content_type,omitempty"`
	ExpiresIn   *float64 `json:"expires_in,omitempty"`
	Value       *string  `json:"value,omitempty"`
}

// fakeEntry has the changes of one transaction.
type fakeEntry []fakeEvent

// fakeOperation is the JSON of an operation, and of a check.
type fakeOperation struct {
	Op          string  `json:"op"`
	Text        string  `json:"key"`
	Key         []byte  `json:"key_base64"`
	Value       *[]byte `json:"value_base64"`
	TTL         string  `json:"ttl"`
	ContentType string  `json:"content_type"`
	IfMatch     string  `json:"if_match"`
	IfNoneMatch string  `json:"if_none_match"`
	Delta       int     `json:"delta"`
	ETag        string  `json:"etag"`
	Absent      bool    `json:"absent"`
}

func (o *fakeOperation) name() string { return o.Text + string(o.Key) }

// fakeResult is the JSON of an operation's result.
type fakeResult struct {
	fakeItem
	Status  int    `json:"status,omitempty"`
	Existed bool   `json:"existed,omitempty"`
	Code    string `json:"code,omitempty"`
	Detail  string `json:"detail,omitempty"`
}

func newFakeNode() *fakeNode {
	return &fakeNode{items: map[string]fakeItem{}, results: map[string][]byte{}}
}

// apply runs operations as one transaction. The caller holds mu.
func (n *fakeNode) apply(operations ...fakeOperation) (results []fakeResult) {
	var entry fakeEntry
	for _, o := range operations {
		result, event := n.applyOne(o)
		results = append(results, result)
		if event != nil {
			entry = append(entry, *event)
		}
	}
	if len(entry) > 0 {
		id := entry[0].Partition
		n.log[id] = append(n.log[id], entry)
		if n.changed != nil {
			close(n.changed)
			n.changed = nil
		}
	}
	return results
}

// nextChange returns a channel that is closed after the next change. The caller holds mu.
func (n *fakeNode) nextChange() <-chan struct{} {
	if n.changed == nil {
		n.changed = make(chan struct{})
	}
	return n.changed
}

func (n *fakeNode) applyOne(o fakeOperation) (fakeResult, *fakeEvent) {
	key := o.name()
	old, existed := n.items[key]
	isNamed := func(etags string) bool { return existed && (etags == "*" || strings.Contains(etags, old.ETag)) }
	switch {
	case (o.IfMatch != "" && !isNamed(o.IfMatch)) || (o.Op != "get" && isNamed(o.IfNoneMatch)):
		return fakeResult{
			Status:   http.StatusPreconditionFailed,
			Code:     "precondition-failed",
			Detail:   "the condition does not hold",
			fakeItem: fakeItem{ETag: old.ETag},
		}, nil
	case o.Op == "get" && isNamed(o.IfNoneMatch):
		return fakeResult{Status: http.StatusNotModified, fakeItem: fakeItem{ETag: old.ETag}}, nil
	case !existed && (o.Op == "get" || o.Op == "touch"):
		return fakeResult{Status: http.StatusNotFound, Code: "key-not-found"}, nil
	case o.Op == "get":
		return fakeResult{Status: http.StatusOK, fakeItem: old}, nil
	}

	id := partition.Of([]byte(key), fakePartitions)
	event := &fakeEvent{Partition: id, Sequence: len(n.log[id]) + 1}
	if o.Op == "delete" {
		if !existed {
			return fakeResult{Status: http.StatusOK}, nil
		}
		delete(n.items, key)
		event.Type = "delete"
		event.Reason = "deleted"
		event.Key = key
		return fakeResult{Status: http.StatusOK, Existed: true}, event
	}

	item := fakeItem{Key: key, ETag: fmt.Sprintf(`"0badcafe-%d"`, event.Sequence), ContentType: o.ContentType, Value: old.Value}
	switch o.Op {
	case "put":
		text := string(*o.Value)
		item.Value = &text
	case "increment":
		sum := o.Delta
		if existed {
			before, _ := strconv.Atoi(*old.Value)
			sum += before
		}
		text := strconv.Itoa(sum)
		item.Value = &text
	}
	if ttl, err := time.ParseDuration(o.TTL); err == nil {
		seconds := ttl.Seconds()
		item.ExpiresIn = &seconds
	}

	item.Size = len(*item.Value)
	n.items[key] = item
	event.Type = "put"
	event.Created = !existed
	event.Refreshed = o.Op == "touch"
	event.fakeItem = item

	result := fakeResult{Status: http.StatusOK, Existed: existed, fakeItem: fakeItem{ETag: item.ETag}}
	if o.Op == "increment" {
		result.Value = item.Value
	}
	return result, event
}

// ServeHTTP implements http.Handler.
func (n *fakeNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Holdfast-Node", "n1")
	key, isKey := strings.CutPrefix(r.URL.Path, "/v1/kv/")
	switch {
	case isKey:
		n.serveKey(w, r, key)
	case r.URL.Path == "/v1/watch":
		n.serveWatch(w, r)
	case r.URL.Path == "/v1/kv":
		n.serveList(w, r)
	case r.URL.Path == "/v1/nodes":
		io.WriteString(w, `{"nodes":[{"id":"n1","store_id":"00000000000000ab","http_addr":"10.0.0.1:7070","state":"live"}]}`)
	case r.URL.Path == "/v1/cluster":
		io.WriteString(w, `{"leader":"c2","settings":{"partitions":8}}`)
	case r.URL.Path == "/v1/partitions/partition-6":
		io.WriteString(w, `{"id":6,"epoch":2,"primary":"n1","replicas":["n1"]}`)
	case strings.HasPrefix(r.URL.Path, "/v1/locate/"):
		key := strings.TrimPrefix(r.URL.Path, "/v1/locate/")
		fmt.Fprintf(w, `{"key":%q,"partition":%d,"primary":"n1"}`, key, partition.Of([]byte(key), fakePartitions))
	default: // batch and txn
		n.serveOperations(w, r)
	}
}

func (n *fakeNode) serveKey(w http.ResponseWriter, r *http.Request, key string) {
	body, _ := io.ReadAll(r.Body)
	o := fakeOperation{
		Op:  map[string]string{"GET": "get", "PUT": "put", "DELETE": "delete", "PATCH": "touch"}[r.Method],
		Key: []byte(key), Value: &body, TTL: r.URL.Query().Get("ttl"), ContentType: r.Header.Get("Content-Type"),
		IfMatch: r.Header.Get("If-Match"), IfNoneMatch: r.Header.Get("If-None-Match"),
	}
	wait, _ := time.ParseDuration(r.URL.Query().Get("wait"))
	result := n.await(r, o, wait)

	h := w.Header()
	if result.ETag != "" {
		h.Set("ETag", result.ETag)
	}
	if result.ContentType != "" {
		h.Set("Content-Type", result.ContentType)
	}
	if result.ExpiresIn != nil {
		h.Set("Holdfast-Expires-In", fmt.Sprint(*result.ExpiresIn))
	}

	switch {
	case result.Code != "":
		w.WriteHeader(result.Status)
		fmt.Fprintf(w, `{"code":%q}`, result.Code)
	case r.Method == http.MethodDelete:
		h.Set("Holdfast-Existed", strconv.FormatBool(result.Existed))
		w.WriteHeader(http.StatusNoContent)
	case r.Method == http.MethodPut && !result.Existed:
		w.WriteHeader(http.StatusCreated)
	case result.Value != nil:
		io.WriteString(w, *result.Value)
	default:
		w.WriteHeader(result.Status)
	}
}

// await runs an operation. With a wait, it runs it until there is a new result, or the time is over.
func (n *fakeNode) await(r *http.Request, o fakeOperation, wait time.Duration) fakeResult {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	for {
		n.mu.Lock()
		result := n.apply(o)[0]
		changed := n.nextChange()
		n.mu.Unlock()
		if wait == 0 || result.Status == http.StatusOK || (result.Status == http.StatusNotFound && o.IfNoneMatch != "") {
			return result
		}
		select {
		case <-changed:
		case <-timer.C:
			return result
		case <-r.Context().Done():
			return result
		}
	}
}

func (n *fakeNode) serveList(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	n.mu.Lock()
	defer n.mu.Unlock()
	var page struct {
		Items          []fakeItem `json:"items"`
		CommonPrefixes []string   `json:"common_prefixes,omitempty"`
		Next           string     `json:"next,omitempty"`
		Deleted        int        `json:"deleted"`
	}

	for _, item := range n.sorted() {
		rest, isWanted := strings.CutPrefix(item.Key, q.Get("prefix"))
		if !isWanted || item.Key <= q.Get("after") {
			continue
		}
		if len(page.Items) == 2 { // a small page, so that there are several
			page.Next = page.Items[1].Key
			break
		}
		if group, _, isGroup := strings.Cut(rest, q.Get("delimiter")); isGroup && q.Has("delimiter") {
			page.CommonPrefixes = append(page.CommonPrefixes, q.Get("prefix")+group+q.Get("delimiter"))
			continue
		}
		page.Items = append(page.Items, withoutValue(item, q.Get("values") == "true"))
	}
	page.CommonPrefixes = slices.Compact(page.CommonPrefixes)

	if r.Method == http.MethodDelete {
		for _, item := range page.Items {
			n.apply(fakeOperation{Op: "delete", Text: item.Key})
		}
		page.Deleted = len(page.Items)
	}
	json.NewEncoder(w).Encode(page)
}

// sorted returns the keys in order. The caller holds mu.
func (n *fakeNode) sorted() (items []fakeItem) {
	for _, item := range n.items {
		items = append(items, item)
	}
	slices.SortFunc(items, func(a, b fakeItem) int { return strings.Compare(a.Key, b.Key) })
	return items
}

func withoutValue(item fakeItem, keep bool) fakeItem {
	if !keep {
		item.Value = nil
	}
	return item
}

func (n *fakeNode) serveOperations(w http.ResponseWriter, r *http.Request) {
	var q struct{ Operations, Checks, Then, Else []fakeOperation }
	if err := json.NewDecoder(r.Body).Decode(&q); err != nil {
		problem(http.StatusBadRequest, "bad-body")(w, r)
		return
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	name := r.Header.Get("Idempotency-Key")
	if result, isRetry := n.results[name]; isRetry {
		w.Write(result)
		return
	}

	var out struct {
		Succeeded   bool         `json:"succeeded"`
		FailedCheck *int         `json:"failed_check,omitempty"`
		Results     []fakeResult `json:"results"`
	}
	out.Results = []fakeResult{}
	for _, o := range q.Operations { // the operations of a batch
		out.Results = append(out.Results, n.apply(o)...)
	}

	failed := slices.IndexFunc(q.Checks, func(c fakeOperation) bool { return !n.holds(c) })
	if out.Succeeded = failed < 0; !out.Succeeded {
		out.FailedCheck = &failed
		q.Then = q.Else
	}
	out.Results = append(out.Results, n.apply(q.Then...)...)

	result, _ := json.Marshal(out)
	if name != "" {
		n.results[name] = result
	}
	w.Write(result)
}

func (n *fakeNode) holds(c fakeOperation) bool {
	item, exists := n.items[c.name()]
	switch {
	case c.Absent:
		return !exists
	case c.ETag != "":
		return exists && item.ETag == c.ETag
	case c.Value != nil:
		return exists && bytes.Equal(*c.Value, []byte(*item.Value))
	}
	return exists
}
