package bench

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Store is one interface of a system, with the requests that the systems have in common. One goroutine
// uses it.
type Store interface {
	Put(ctx context.Context, key string, value []byte) error
	// PutAll sets several keys with one request.
	PutAll(ctx context.Context, keys []string, value []byte) error
	// Replace sets a key if its value has the given version, in a transaction, and returns the new
	// version. "" is the version of a key without a value.
	Replace(ctx context.Context, key, version string, value []byte) (newVersion string, err error)
	// Page reads keys with their values, in order, and returns their number.
	Page(ctx context.Context, prefix, after string, limit int) (keys int, err error)
	// Watch follows the keys with a prefix until ctx is done or the connection breaks. It calls seen with 0
	// when it sees all later changes, and then with the number of changes in each message.
	Watch(ctx context.Context, prefix string, seen func(changes int)) error
	Close()
}

// RequestTimeout is the timeout of each request of a store.
const RequestTimeout = 30 * time.Second

// SpreadPrefix begins keys that Holdfast spreads over all partitions.
const SpreadPrefix = "key-"

// KeyName returns the key with a number. Keys sort as their numbers do.
func KeyName(prefix string, number int) string { return fmt.Sprintf("%s%09d", prefix, number) }

// KeysOfTwoPartitions draws a key from each half of the hash slots, so any cluster with several partitions separates them.
func KeysOfTwoPartitions(next func() string) ([]string, error) {
	first := next()
	for range 1000 {
		if second := next(); partition.OfString(second, 2) != partition.OfString(first, 2) {
			return []string{first, second}, nil
		}
	}
	return nil, errors.New("found no keys of two partitions: use more keys")
}

// Calls opens stores, spread over the targets, and returns a call for each store.
func Calls(targets []string, open func(target string) Store, count int, newCall func(s Store) load.Call) (calls []load.Call, closeAll func()) {
	stores := make([]Store, count)
	for i := range stores {
		stores[i] = open(targets[i%len(targets)])
		calls = append(calls, newCall(stores[i]))
	}
	return calls, func() {
		for _, s := range stores {
			s.Close()
		}
	}
}

// FillStore writes keys with the numbers from 0, in batches. open returns a store for a target.
func FillStore(ctx context.Context, targets []string, open func(target string) Store, prefix string, keys, batch int, value []byte) error {
	return FillWith(ctx, targets, open, keys, batch, func(number int) string { return KeyName(prefix, number) }, func() []byte { return value })
}

// FillWith is FillStore with any names, and a new value for each batch. It retries a batch for a minute, because
// a bulk load can overload a store.
func FillWith(ctx context.Context, targets []string, open func(target string) Store, keys, batch int, name func(number int) string, value func() []byte) error {
	calls, closeAll := Calls(targets, open, 8, func(s Store) load.Call {
		return func(ctx context.Context, number int) error {
			names := make([]string, min(batch, keys-number*batch))
			for n := range names {
				names[n] = name(number*batch + n)
			}
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			return wait.Until(ctx, "a batch is written", func(ctx context.Context) error { return s.PutAll(ctx, names, value()) })
		}
	})
	defer closeAll()
	_, err := load.Repeat(ctx, load.Pace{Count: (keys + batch - 1) / batch}, calls)
	return err
}

// HoldfastStore uses Holdfast's HTTP interface.
type HoldfastStore struct{ Conn load.Conn }

// NewHoldfastStore returns the store of the node at target, a host and port.
func NewHoldfastStore(target string) Store {
	return &HoldfastStore{load.Conn{Target: target, Timeout: RequestTimeout}}
}

func (s *HoldfastStore) Close() { s.Conn.Close() }

// Post sends a JSON body and decodes the response.
func Post(c *load.Conn, path string, body []byte, into any) error {
	response, err := c.Do(&load.Request{Method: http.MethodPost, Path: path, Header: "Content-Type: application/json\r\n", Body: body})
	if err != nil || into == nil {
		return err
	}
	return json.Unmarshal(response, into)
}

// Put implements Store.
func (s *HoldfastStore) Put(_ context.Context, key string, value []byte) error {
	_, err := s.Conn.Do(&load.Request{Method: http.MethodPut, Path: "/v1/kv/" + key, Body: value})
	return err
}

// PutAll implements Store with a batch.
func (s *HoldfastStore) PutAll(_ context.Context, keys []string, value []byte) error {
	body := appendPuts([]byte(`{"operations":[`), value, keys...)
	response, err := s.Conn.Do(&load.Request{
		Method: http.MethodPost,
		Path:   "/v1/batch?timeout=30s",
		Header: "Content-Type: application/json\r\n",
		Body:   append(body, "]}"...),
	})
	if err != nil {
		return err
	}
	if n := bytes.Count(response, []byte(`"status":200`)); n != len(keys) {
		return fmt.Errorf("%d of %d operations of a batch failed: %.300s", len(keys)-n, len(keys), response)
	}
	return nil
}

// PutTogether sets keys with a transaction.
func (s *HoldfastStore) PutTogether(keys []string, value []byte) error {
	return Post(&s.Conn, "/v1/txn", append(appendPuts([]byte(`{"then":[`), value, keys...), "]}"...), nil)
}

// appendPuts appends an operation for each key. Neither the keys nor the value need an escape sequence.
func appendPuts(to, value []byte, keys ...string) []byte {
	for i, key := range keys {
		if i > 0 {
			to = append(to, ',')
		}
		to = append(append(to, `{"op":"put","key":"`...), key...)
		to = append(append(append(to, `","value":"`...), value...), `"}`...)
	}
	return to
}

// Replace implements Store.
func (s *HoldfastStore) Replace(_ context.Context, key, version string, value []byte) (string, error) {
	check := `"absent":true`
	if version != "" {
		check = `"etag":` + strconv.Quote(version)
	}
	body := appendPuts([]byte(`{"checks":[{"key":"`+key+`",`+check+`}],"then":[`), value, key)
	var response struct {
		Succeeded bool
		Results   []struct{ ETag string }
	}
	if err := Post(&s.Conn, "/v1/txn", append(body, "]}"...), &response); err != nil {
		return "", err
	}
	if !response.Succeeded || len(response.Results) != 1 {
		return "", fmt.Errorf("%s does not have version %s", key, version)
	}
	return response.Results[0].ETag, nil
}

// Page implements Store.
func (s *HoldfastStore) Page(_ context.Context, prefix, after string, limit int) (int, error) {
	q := url.Values{"prefix": {prefix}, "after": {after}, "limit": {strconv.Itoa(limit)}, "values": {"true"}}
	response, err := s.Conn.Do(&load.Request{Method: http.MethodGet, Path: "/v1/kv?" + q.Encode()})
	return bytes.Count(response, []byte(`"etag":`)), err
}

// Watch implements Store.
func (s *HoldfastStore) Watch(ctx context.Context, prefix string, seen func(changes int)) error {
	const started, change = `"type":"synced"`, `"type":"put"`
	c := &s.Conn
	c.Timeout = time.Hour
	response, err := c.Open(&load.Request{
		Method: http.MethodGet, Path: "/v1/watch?values=true&prefix=" + url.QueryEscape(prefix), Header: "Accept: application/x-ndjson\r\n",
	})
	if err != nil {
		return err
	}
	defer response.Body.Close()
	defer context.AfterFunc(ctx, c.Abort)()
	in := bufio.NewReader(response.Body)
	for {
		line, err := in.ReadBytes('\n')
		if err != nil {
			return err
		}
		if n := bytes.Count(line, []byte(change)); n > 0 || bytes.Contains(line, []byte(started)) {
			seen(n)
		}
	}
}

// RandomPage returns a call that reads a page at a random place.
func RandomPage(s Store, prefix string, keys, page int) load.Call {
	return func(ctx context.Context, _ int) error {
		n, err := s.Page(ctx, prefix, KeyName(prefix, rand.IntN(max(1, keys-page))), page)
		if err == nil && n != page {
			err = fmt.Errorf("got %d keys, want %d", n, page)
		}
		return err
	}
}
