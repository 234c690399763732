package main

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	numberKeys   = 64
	numberPrefix = "number-"
)

// numberClient writes 1, 2, 3, ... to 64 keys in turn. Because each write begins after the previous one was
// acknowledged, the keys hold 64 consecutive numbers at any time, and the highest one reveals when a copy was made.
type numberClient struct {
	keys         []string
	pause        time.Duration // the time between two writes
	acknowledged atomic.Int64  // the highest number that was written
}

// newNumberClient chooses keys in different partitions, as far as there are enough.
func newNumberClient(partitions int, pause time.Duration) *numberClient {
	c := &numberClient{pause: pause}
	for i := 0; len(c.keys) < numberKeys; i++ {
		key := numberPrefix + strconv.Itoa(i)
		if int(partition.OfString(key, partitions)) == len(c.keys)%partitions {
			c.keys = append(c.keys, key)
		}
	}
	return c
}

func (c *numberClient) keyOf(number int64) string { return c.keys[number%numberKeys] }

// put writes a number. All calls for the same number are one write, because they share an idempotency key.
func (c *numberClient) put(ctx context.Context, via *client.Client, number int64) (*client.PutResult, error) {
	value := strconv.FormatInt(number, 10)
	return via.Put(ctx, c.keyOf(number), []byte(value), client.IdempotencyKey(value))
}

// run writes to the cluster of a nemesis until ctx is done.
func (c *numberClient) run(ctx context.Context, n *nemesis) error {
	via, err := client.New(client.Config{
		Servers:      n.cluster.HTTPAddresses(),
		Certificates: n.cluster.Client,
		Timeout:      3 * time.Second,
		RoundRobin:   true,
	})
	if err != nil {
		return err
	}
	defer via.Close()

	for number := int64(1); ctx.Err() == nil; number++ {
		o := history.Operation{
			Client:  numberWriter,
			Kind:    history.Put,
			Key:     c.keyOf(number),
			Value:   strconv.FormatInt(number, 10),
			Call:    time.Since(n.start),
			Outcome: history.Unknown,
		}
		var written *client.PutResult
		err := wait.Until(ctx, "the number is written", func(ctx context.Context) (err error) {
			written, err = c.put(ctx, via, number)
			return err
		})
		if err == nil {
			o.Outcome = history.Applied
			o.Node = written.Info.Node
			o.ETag = written.ETag
			o.Found = !written.Created
			c.acknowledged.Store(number)
		}

		o.Return = time.Since(n.start)
		n.history.Add(o)
		wait.Sleep(ctx, c.pause)
	}
	return nil
}

// highestNumber returns the highest number in a copy of the keys, or a violation if the numbers are not consecutive.
func highestNumber(name string, numbers []int64) (int64, error) {
	slices.Sort(numbers)
	numbers = slices.Compact(numbers)
	if len(numbers) != numberKeys || numbers[numberKeys-1]-numbers[0] != numberKeys-1 {
		return 0, violation("%s is not from a single point in time: it has the numbers %v", name, numbers)
	}
	return numbers[numberKeys-1], nil
}
