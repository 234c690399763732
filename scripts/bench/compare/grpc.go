package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
)

// etcdGRPC uses etcd's own client.
type etcdGRPC struct {
	client *clientv3.Client
}

// dial returns a client of one server. The client connects when it needs to.
func dial(target string) *clientv3.Client {
	client, err := clientv3.NewFromURL(target)
	if err != nil {
		panic(err) // only a malformed configuration fails here
	}
	return client
}

// etcdClients has one connection to each server, as one application with etcd's client does.
type etcdClients []*etcdGRPC

func dialAll(targets []string) (all etcdClients) {
	for _, target := range targets {
		all = append(all, &etcdGRPC{client: dial(target)})
	}
	return all
}

func (c etcdClients) close() {
	for _, s := range c {
		s.close()
	}
}

// writeEach sends a write to each server. A new member responds when it has joined the cluster.
func (c etcdClients) writeEach(ctx context.Context) error {
	for _, s := range c {
		if err := s.put(ctx, "warm", nil); err != nil {
			return err
		}
	}
	return nil
}

// term returns the term of Raft.
func (c etcdClients) term(ctx context.Context) (uint64, error) {
	var response clientv3.OpResponse
	if err := c[0].do(ctx, clientv3.OpGet("term"), &response); err != nil {
		return 0, err
	}
	return response.Get().Header.RaftTerm, nil
}

// leader returns the client of the member that leads.
func (c etcdClients) leader(ctx context.Context) (*etcdGRPC, error) {
	for _, s := range c {
		status, err := s.client.Status(ctx, s.client.Endpoints()[0])
		if err != nil {
			return nil, err
		}
		if status.Leader == status.Header.MemberId {
			return s, nil
		}
	}
	return nil, errors.New("etcd has no leader")
}

// newCall is speed.System.NewCall. A transaction stands for a pipeline, which only the fill uses.
func (c etcdClients) newCall(w speed.Workload, connection int, next func() string, value []byte) load.Call {
	var s *etcdGRPC
	if !w.IsDirect {
		s = c[connection%len(c)]
	}
	nextPair := w.KeyPairs(next)
	return func(ctx context.Context, _ int) (err error) {
		if s == nil {
			if s, err = c.leader(ctx); err != nil {
				return err
			}
		}

		switch {
		case w.IsList:
			return s.expectPrefix(ctx, speed.ListedPrefix(next()))
		case w.IsTransaction:
			return s.transact(ctx, w.IsRead, nextPair, value)
		case w.IsRead:
			return s.expect(ctx, next(), value)
		case w.Pipeline == 0:
			return s.put(ctx, next(), value)
		}
		keys := make([]string, w.Pipeline)
		for i := range keys {
			keys[i] = next()
		}
		slices.Sort(keys)
		return s.putAll(ctx, slices.Compact(keys), value) // a transaction must not have a key twice
	}
}

// expect reads a key, and compares its value. etcd's reads are linearizable by default.
func (s *etcdGRPC) expect(ctx context.Context, key string, value []byte) error {
	var response clientv3.OpResponse
	if err := s.do(ctx, clientv3.OpGet(key), &response); err != nil {
		return err
	}
	return expectValue(response.Get(), key, value)
}

// expectPrefix lists the keys and the values of a prefix, and counts them.
func (s *etcdGRPC) expectPrefix(ctx context.Context, prefix string) error {
	var response clientv3.OpResponse
	if err := s.do(ctx, clientv3.OpGet(prefix, clientv3.WithPrefix()), &response); err != nil {
		return err
	}
	if found := len(response.Get().Kvs); found != speed.ListedKeys {
		return fmt.Errorf("%s has %d keys, want %d", prefix, found, speed.ListedKeys)
	}
	return nil
}

// transact writes or reads two keys in a transaction. It chooses them as for Holdfast.
func (s *etcdGRPC) transact(ctx context.Context, isRead bool, nextPair func() ([]string, error), value []byte) error {
	keys, err := nextPair()
	if err != nil {
		return err
	}
	if !isRead {
		return s.putAll(ctx, keys, value)
	}
	var response clientv3.OpResponse
	err = s.do(ctx, clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpGet(keys[0]), clientv3.OpGet(keys[1])}, nil), &response)
	for i := 0; err == nil && i < len(keys); i++ {
		err = expectValue((*clientv3.GetResponse)(response.Txn().Responses[i].GetResponseRange()), keys[i], value)
	}
	return err
}

func expectValue(response *clientv3.GetResponse, key string, value []byte) error {
	if found := response.Kvs; len(found) != 1 || !bytes.Equal(found[0].Value, value) {
		return fmt.Errorf("%s has %v, not the value", key, found)
	}
	return nil
}

func (s *etcdGRPC) put(ctx context.Context, key string, value []byte) error {
	return s.do(ctx, clientv3.OpPut(key, string(value)), nil)
}

func (s *etcdGRPC) putAll(ctx context.Context, keys []string, value []byte) error {
	puts := make([]clientv3.Op, len(keys))
	for i, key := range keys {
		puts[i] = clientv3.OpPut(key, string(value))
	}
	return s.do(ctx, clientv3.OpTxn(nil, puts, nil), nil)
}

// do sends an operation. It stores the response in into, unless into is nil.
func (s *etcdGRPC) do(ctx context.Context, operation clientv3.Op, into *clientv3.OpResponse) error {
	ctx, cancel := context.WithTimeout(ctx, bench.RequestTimeout)
	defer cancel()
	response, err := s.client.Do(ctx, operation)
	if into != nil {
		*into = response
	}
	return err
}
