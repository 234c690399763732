package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// RequestTimeout is the timeout of each request of a store.
const RequestTimeout = 30 * time.Second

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

// PairsInOnePartition returns a source of two keys with the same hash slot, which no cluster separates. It remembers the
// keys that have no partner yet, so that a pair soon takes only a few draws. It is not safe for concurrent use.
func PairsInOnePartition(next func() string) func() ([]string, error) {
	unpaired := map[partition.ID]string{}
	return func() ([]string, error) {
		for range partition.MaxPartitions {
			key := next()
			slot := partition.OfString(key, partition.MaxPartitions)
			if partner, exists := unpaired[slot]; exists && partner != key {
				delete(unpaired, slot)
				return []string{partner, key}, nil
			}
			unpaired[slot] = key
		}
		return nil, errors.New("found no two keys of one partition: use more keys")
	}
}

// FillStore writes keys with the numbers from 0, in batches.
func FillStore(ctx context.Context, targets []string, prefix string, keys, batch int, value []byte) error {
	return FillWith(ctx, targets, keys, batch, func(number int) string { return fmt.Sprintf("%s%09d", prefix, number) }, func() []byte { return value })
}

// FillWith is FillStore with any names, and a new value for each batch. It retries a batch for a minute, because
// a bulk load can overload a store.
func FillWith(ctx context.Context, targets []string, keys, batch int, name func(number int) string, value func() []byte) error {
	calls := make([]load.Call, 8)
	for i := range calls {
		s := &HoldfastStore{load.Conn{Target: targets[i%len(targets)], Timeout: RequestTimeout}}
		defer s.Close()
		calls[i] = func(ctx context.Context, number int) error {
			names := make([]string, min(batch, keys-number*batch))
			for n := range names {
				names[n] = name(number*batch + n)
			}
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			return wait.Until(ctx, "a batch is written", func(ctx context.Context) error { return s.PutAll(ctx, names, value()) })
		}
	}
	_, err := load.Repeat(ctx, load.Pace{Count: (keys + batch - 1) / batch}, calls)
	return err
}

// HoldfastStore uses Holdfast's HTTP interface.
type HoldfastStore struct{ Conn load.Conn }

func (s *HoldfastStore) Close() { s.Conn.Close() }

// Put sets a key.
func (s *HoldfastStore) Put(_ context.Context, key string, value []byte) error {
	_, err := s.Conn.Do(&load.Request{Method: http.MethodPut, Path: "/v1/kv/" + key, Body: value})
	return err
}

// PutAll sets several keys with a batch.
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

// Page reads keys with their values, in order, and returns their number.
func (s *HoldfastStore) Page(_ context.Context, prefix, after string, limit int) (int, error) {
	q := url.Values{"prefix": {prefix}, "after": {after}, "limit": {strconv.Itoa(limit)}, "values": {"true"}}
	response, err := s.Conn.Do(&load.Request{Method: http.MethodGet, Path: "/v1/kv?" + q.Encode()})
	return bytes.Count(response, []byte(`"etag":`)), err
}
