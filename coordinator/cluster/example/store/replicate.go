package main

import (
	"context"
	"errors"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
)

// put writes a key as the partition's primary. It returns when every in-sync replica has
// the value.
func (s *server) put(ctx context.Context, p *cluster.Partition, key, text string) (sequence uint64, err error) {
	err = s.client.Write(ctx, p, func(ctx context.Context, w *cluster.Write) error {
		sequence = w.Sequence
		one := write{Epoch: w.Epoch, Key: binaryText{key}, value: value{Sequence: w.Sequence, Value: binaryText{text}}}
		if err := s.sendToAll(ctx, w, s.targets(w), "write", one); err != nil {
			return err
		}
		// The primary stores last, so every value that can be read here is on all replicas.
		return s.replicas[p.Number].apply(one)
	})
	return sequence, err
}

// get reads a key as the partition's primary. All in-sync replicas confirm that there is no
// later epoch, so the local value is the newest.
func (s *server) get(ctx context.Context, p *cluster.Partition, key string) (v value, found bool, err error) {
	err = s.client.Write(ctx, p, func(ctx context.Context, w *cluster.Write) error {
		v, found = s.replicas[p.Number].get(key)
		return s.sendToAll(ctx, w, s.client.GetReplicas(w.Partition), "confirm", w.Epoch)
	})
	return v, found, err
}

// takeOver is the hook of a new primary. It sends the primary's data to all replicas.
func (s *server) takeOver(ctx context.Context, w *cluster.Write) error {
	content := s.replicas[w.Partition.Number].content()
	return s.sendToAll(ctx, w, w.Targets(), "state", snapshot{Epoch: w.Epoch, Sequence: w.Sequence, Values: content})
}

// copyPartition is the hook of a learner. It copies the primary's data. Writes from
// e.Sequence on arrive separately.
func (s *server) copyPartition(ctx context.Context, e cluster.PartitionEvent) error {
	content := map[binaryText]value{}
	if err := s.send(ctx, e.CopyFrom, e.Partition, "copy", nil, &content); err != nil {
		return err
	}
	return s.replicas[e.Partition].replace(snapshot{Epoch: e.Epoch, Sequence: e.Sequence, Values: content})
}

// dropPartition is the hook for a partition that has moved to other servers.
func (s *server) dropPartition(_ context.Context, id partition.ID) error {
	return s.replicas[id].clear()
}

// sendToAll sends a message to all targets. It marks unreachable targets as failed. If a
// target knows a later epoch, sendToAll returns that error.
func (s *server) sendToAll(ctx context.Context, w *cluster.Write, targets []*cluster.Node, kind string, message any) error {
	rejections := make([]error, len(targets))
	var sending sync.WaitGroup
	for i, n := range targets {
		sending.Go(func() {
			err := s.send(ctx, n, w.Partition.Number, kind, message, nil)
			if errors.Is(err, cluster.ErrStaleEpoch) || ctx.Err() != nil {
				rejections[i] = err
			} else if err != nil {
				w.MarkFailed(n)
			}
		})
	}
	sending.Wait()
	return errors.Join(rejections...)
}

// serve handles a message of another server.
func (s *server) serve(id partition.ID, kind string, decode func(any) error) (result any, err error) {
	own := &s.replicas[id]
	switch kind {
	case "write":
		return nil, decodeAnd(decode, own.apply)
	case "state":
		return nil, decodeAnd(decode, own.replace)
	case "confirm":
		return nil, decodeAnd(decode, own.confirm)
	case "copy":
		return own.content(), nil
	}
	return nil, errNotFound
}

// decodeAnd decodes a message and passes it to handle.
func decodeAnd[T any](decode func(any) error, handle func(T) error) error {
	var v T
	if err := decode(&v); err != nil {
		return err
	}
	return handle(v)
}
