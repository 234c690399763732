package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// etcdGateway uses etcd's HTTP gateway, which takes the protobuf messages as JSON.
type etcdGateway struct{ conn load.Conn }

func newEtcdGateway(target string) bench.Store {
	return &etcdGateway{load.Conn{Target: target, Timeout: bench.RequestTimeout}}
}

func (s *etcdGateway) Close() { s.conn.Close() }

type object map[string]any

// call sends a message.
func (s *etcdGateway) call(path string, message object, into any) error {
	body, err := json.Marshal(message) // byte slices become base64, as etcd wants them
	if err != nil {
		return err
	}
	return bench.Post(&s.conn, path, body, into)
}

// Put implements Store.
func (s *etcdGateway) Put(_ context.Context, key string, value []byte) error {
	return s.call("/v3/kv/put", object{"key": []byte(key), "value": value}, nil)
}

// Watch implements Store.
func (s *etcdGateway) Watch(ctx context.Context, prefix string, seen func(changes int)) error {
	first, end := etcdRange(prefix, prefix)
	body, err := json.Marshal(object{"create_request": object{"key": first, "range_end": end}})
	if err != nil {
		return err
	}
	return bench.WatchLines(ctx, &s.conn, &load.Request{Method: "POST", Path: "/v3/watch", Body: body}, `"created":true`, `"kv":`, seen)
}

// PutAll implements Store.
func (s *etcdGateway) PutAll(_ context.Context, keys []string, value []byte) error {
	puts := make([]object, len(keys))
	for i, key := range keys {
		puts[i] = object{"request_put": object{"key": []byte(key), "value": value}}
	}
	return s.call("/v3/kv/txn", object{"success": puts}, nil)
}

// Replace implements Store.
func (s *etcdGateway) Replace(_ context.Context, key, version string, value []byte) (string, error) {
	if version == "" {
		version = "0"
	}
	var response struct {
		Succeeded bool
		Header    struct{ Revision string }
	}
	err := s.call("/v3/kv/txn", object{
		"compare": []object{{"key": []byte(key), "target": "MOD", "result": "EQUAL", "mod_revision": version}},
		"success": []object{{"request_put": object{"key": []byte(key), "value": value}}},
	}, &response)
	if err == nil && !response.Succeeded {
		err = fmt.Errorf("%s does not have version %s", key, version)
	}
	return response.Header.Revision, err
}

// Page implements Store.
func (s *etcdGateway) Page(_ context.Context, prefix, after string, limit int) (int, error) {
	first, end := etcdRange(prefix, after)
	body, err := json.Marshal(object{"key": first, "range_end": end, "limit": limit})
	if err != nil {
		return 0, err
	}
	response, err := s.conn.Do(&load.Request{Method: "POST", Path: "/v3/kv/range", Body: body})
	return bytes.Count(response, []byte(`"mod_revision"`)), err
}

// etcdRange returns the first key greater than after, and the end of the prefix.
func etcdRange(prefix, after string) (first, end []byte) {
	end = []byte(prefix)
	end[len(end)-1]++ // no prefix here ends with 0xff
	return append([]byte(after), 0), end
}
