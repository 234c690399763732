package large

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// MinKeys is the size of the smallest cluster.
	MinKeys = 100

	keySize   = 15
	valueSize = 522
	itemSize  = keySize + valueSize

	// keysPerPrefix is the number of keys that differ only in their last digit.
	keysPerPrefix = 10
)

// dataset knows the value of each key. It stores only the generations of the keys that were overwritten.
type dataset struct {
	keys int

	mu          sync.Mutex
	generations map[int]uint64
}

func newDataset(keys int) *dataset { return &dataset{keys: keys, generations: map[int]uint64{}} }

func keyOf(number int) string { return fmt.Sprintf("user/%010d", number) }

// valueOf returns the value that a key must have now, which does not compress.
func (d *dataset) valueOf(number int) []byte {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], uint64(number))
	d.mu.Lock()
	binary.LittleEndian.PutUint64(seed[8:], d.generations[number])
	d.mu.Unlock()

	value := make([]byte, valueSize)
	_, _ = rand.NewChaCha8(seed).Read(value) // it never fails
	return value
}

// advance gives a key another value, which the caller must then write.
func (d *dataset) advance(number int) []byte {
	d.mu.Lock()
	d.generations[number]++
	d.mu.Unlock()
	return d.valueOf(number)
}

// smallPrefix returns a random prefix of keysPerPrefix keys.
func (d *dataset) smallPrefix() string {
	return keyOf(rand.IntN(d.keys/keysPerPrefix) * keysPerPrefix)[:keySize-1]
}

// fill writes all keys in ascending order, as an import does.
func (d *dataset) fill(ctx context.Context, c *client.Client) error {
	const batchSize, connections = 1000, 6
	writeBatch := func(ctx context.Context, batch int) error {
		var puts []client.Op
		for number := batch * batchSize; number < min(d.keys, (batch+1)*batchSize); number++ {
			puts = append(puts, client.PutOp(keyOf(number), d.valueOf(number)))
		}

		// The nodes reject writes while their flushes are far behind.
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		return wait.Until(ctx, "a batch is written", func(ctx context.Context) error {
			results, err := c.Batch(ctx, puts)
			for i := 0; err == nil && i < len(results); i++ {
				err = results[i].Err
			}
			return err
		})
	}

	batches := load.Pace{Count: (d.keys + batchSize - 1) / batchSize}
	_, err := load.Repeat(ctx, batches, slices.Repeat([]load.Call{writeBatch}, connections))
	return err
}

// compare returns an error unless a list has exactly the keys and the values of the dataset.
func (d *dataset) compare(items iter.Seq2[client.Item, error]) error {
	number := 0
	for item, err := range items {
		switch {
		case err != nil:
			return err
		case number == d.keys:
			return fmt.Errorf("got the key %q after the last one", item.Key)
		case item.Key != keyOf(number):
			return fmt.Errorf("got the key %q, want %q", item.Key, keyOf(number))
		case !bytes.Equal(item.Value, d.valueOf(number)):
			return fmt.Errorf("%s has a wrong value", item.Key)
		}
		number++
	}
	if number < d.keys {
		return fmt.Errorf("the keys from %s on are missing", keyOf(number))
	}
	return nil
}

// lightLoad reads and overwrites random keys. It fails at the first error that the client does not retry away, and at
// the first wrong value.
type lightLoad struct {
	client  *client.Client
	data    *dataset
	slowest atomic.Int64 // the duration of the slowest request since takeSlowest
}

const (
	loadClients = 4
	// loadPause lets each client send up to 25 PUTs and 50 GETs a second.
	loadPause = 40 * time.Millisecond
)

// run returns nil when ctx is done. Its requests are not cancelled, so the outcome of each write is known.
func (l *lightLoad) run(ctx context.Context) error {
	clients, ctx := errgroup.WithContext(ctx)
	for id := range loadClients {
		clients.Go(func() error {
			// Each client has keys of its own, so it knows their values. It reads its previous key again from another node.
			previous := id
			for wait.Sleep(ctx, loadPause) {
				number := rand.IntN(l.data.keys/loadClients)*loadClients + id
				ctx := context.WithoutCancel(ctx)
				if err := errors.Join(l.check(ctx, previous), l.check(ctx, number), l.overwrite(ctx, number)); err != nil {
					return fmt.Errorf("the light load: %w", err)
				}
				previous = number
			}
			return nil
		})
	}
	return clients.Wait()
}

func (l *lightLoad) check(ctx context.Context, number int) error {
	defer l.record(time.Now())
	got, err := l.client.Get(ctx, keyOf(number))
	if err == nil && !bytes.Equal(got.Data, l.data.valueOf(number)) {
		return fmt.Errorf("%s has a wrong value", keyOf(number))
	}
	return err
}

func (l *lightLoad) overwrite(ctx context.Context, number int) error {
	defer l.record(time.Now())
	_, err := l.client.Put(ctx, keyOf(number), l.data.advance(number))
	return err
}

func (l *lightLoad) record(began time.Time) {
	took := int64(time.Since(began))
	for old := l.slowest.Load(); took > old && !l.slowest.CompareAndSwap(old, took); {
		old = l.slowest.Load()
	}
}

func (l *lightLoad) takeSlowest() time.Duration { return time.Duration(l.slowest.Swap(0)) }
