package main

import (
	"context"
	"fmt"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// etcdGRPC uses etcd's own client.
type etcdGRPC struct {
	client   *clientv3.Client
	isShared bool // other stores use the client too, so it lasts until the process exits
}

// dial returns a client of one server. The client connects when it needs to.
func dial(target string) *clientv3.Client {
	client, err := clientv3.NewFromURL(target)
	if err != nil {
		panic(err) // only a malformed configuration fails here
	}
	return client
}

// grpcSender sends requests over one connection to each server, as one application with etcd's client does.
func grpcSender(targets []string) load.Sender {
	clients := map[string]*clientv3.Client{}
	for _, target := range targets {
		clients[target] = dial(target)
	}
	return func(ctx context.Context, target, key string, value []byte, read bool) (bool, error) {
		s := etcdGRPC{client: clients[target]}
		if !read {
			return false, s.Put(ctx, key, value)
		}
		var response clientv3.OpResponse
		err := s.do(ctx, clientv3.OpGet(key), &response) // etcd's reads are linearizable by default
		return err == nil && len(response.Get().Kvs) > 0, err
	}
}

// Close implements Store.
func (s *etcdGRPC) Close() {
	if !s.isShared {
		_ = s.client.Close()
	}
}

// Put implements Store.
func (s *etcdGRPC) Put(ctx context.Context, key string, value []byte) error {
	return s.do(ctx, clientv3.OpPut(key, string(value)), nil)
}

// PutAll implements Store.
func (s *etcdGRPC) PutAll(ctx context.Context, keys []string, value []byte) error {
	puts := make([]clientv3.Op, len(keys))
	for i, key := range keys {
		puts[i] = clientv3.OpPut(key, string(value))
	}
	return s.do(ctx, clientv3.OpTxn(nil, puts, nil), nil)
}

// Replace implements Store.
func (s *etcdGRPC) Replace(ctx context.Context, key, version string, value []byte) (string, error) {
	revision, _ := strconv.ParseInt(version, 10, 64) // a key without a value has the version "" and the revision 0
	unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", revision)
	var response clientv3.OpResponse
	if err := s.do(ctx, clientv3.OpTxn([]clientv3.Cmp{unchanged}, []clientv3.Op{clientv3.OpPut(key, string(value))}, nil), &response); err != nil {
		return "", err
	}
	if !response.Txn().Succeeded {
		return "", fmt.Errorf("%s does not have version %s", key, version)
	}
	return strconv.FormatInt(response.Txn().Header.Revision, 10), nil
}

// Page implements Store.
func (s *etcdGRPC) Page(ctx context.Context, prefix, after string, limit int) (int, error) {
	first, end := etcdRange(prefix, after)
	var response clientv3.OpResponse
	if err := s.do(ctx, clientv3.OpGet(string(first), clientv3.WithRange(string(end)), clientv3.WithLimit(int64(limit))), &response); err != nil {
		return 0, err
	}
	return len(response.Get().Kvs), nil
}

// Watch implements Store. Each watch has a connection of its own.
func (s *etcdGRPC) Watch(ctx context.Context, prefix string, seen func(changes int)) error {
	client := dial(s.client.Endpoints()[0])
	defer client.Close()
	for response := range client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify()) {
		if err := response.Err(); err != nil {
			return err
		}
		seen(len(response.Events))
	}
	return ctx.Err()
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
