package boltstorage

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

func open(t *testing.T, dir string) *Storage {
	t.Helper()
	s, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func put(t *testing.T, s *Storage, partition, key string, value []byte) {
	t.Helper()
	if err := s.Apply(partition, []cluster.Change{{Key: key, Value: value}}); err != nil {
		t.Error(err)
	}
}

// applyTogether makes one call of Apply for each key while another transaction runs, and returns their errors.
func applyTogether(t *testing.T, s *Storage, keys []string) []error {
	t.Helper()
	errs := make([]error, len(keys))
	var calls sync.WaitGroup

	s.committing.Lock()
	for i, key := range keys {
		calls.Go(func() { errs[i] = s.Apply(fmt.Sprint("partition-", i%2), []cluster.Change{{Key: key}}) })
	}
	coordinatortest.Eventually(t, "all calls to wait", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.next != nil && len(s.next.writes) == len(keys)
	})
	s.committing.Unlock()

	calls.Wait()
	return errs
}

func TestWaitingWritesShareCommit(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	lastCommit := func() (id int) {
		_ = s.db.View(func(tx *bbolt.Tx) error {
			id = tx.ID()
			return nil
		})
		return id
	}

	before := lastCommit()
	keys := []string{"a", "b", "c", "d", "e", "f"}
	errs := applyTogether(t, s, keys)

	if got := lastCommit() - before; got != 1 {
		t.Errorf("got %d commits, want 1", got)
	}
	for i, key := range keys {
		if _, found, err := s.Get(fmt.Sprint("partition-", i%2), key); errs[i] != nil || err != nil || !found {
			t.Errorf("key %s: Apply returned %v, and Get %t and %v, want the key", key, errs[i], found, err)
		}
	}
}

func TestFailedCommitAcknowledgesNoWrite(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())

	const invalid = "" // bbolt rejects an empty key
	for i, err := range applyTogether(t, s, []string{"a", invalid, "c"}) {
		if err == nil {
			t.Errorf("write %d was acknowledged, although its transaction was rolled back", i)
		}
	}

	put(t, s, "partition-0", "later", nil)
}

func TestWriteAfterDropIsCheap(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	bytesOfSmallWrite := func() int64 {
		before := s.db.Stats().TxStats
		put(t, s, "partition-1", "key", []byte("value"))
		after := s.db.Stats().TxStats
		return after.GetPageAlloc() - before.GetPageAlloc()
	}

	// A list of 5,000 free pages takes several pages itself.
	for i := range 5 {
		put(t, s, "partition-0", fmt.Sprint(i), make([]byte, 1000*os.Getpagesize()))
	}
	bytesOfSmallWrite()
	want := bytesOfSmallWrite()
	if err := s.Drop("partition-0"); err != nil {
		t.Fatal(err)
	}

	bytesOfSmallWrite() // this one may make room for the next ones
	if got := bytesOfSmallWrite(); got > want {
		t.Errorf("a small write takes %d bytes after the drop, want at most the %d from before", got, want)
	}
}

// A large value needs the space of very many small keys. Freeing them all at once would make Apply look like a stalled
// disk.
func TestWriteFreesLimitedNumberOfKeys(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	changes := make([]cluster.Change, 2*maxFreedKeys)
	for i := range changes {
		changes[i].Key = fmt.Sprintf("%08d", i)
	}
	if err := errors.Join(s.Apply("partition-0", changes), s.Drop("partition-0")); err != nil {
		t.Fatal(err)
	}
	droppedKeys := func() (count int) {
		_ = s.db.View(func(tx *bbolt.Tx) error {
			if b := tx.Bucket(droppedBucket); b != nil {
				count = b.Stats().KeyN
			}
			return nil
		})
		return count
	}

	before := droppedKeys()
	put(t, s, "partition-1", "large", make([]byte, cluster.MaxValueBytes))
	if got := before - droppedKeys(); got != maxFreedKeys {
		t.Errorf("one write has freed %d keys, want %d", got, maxFreedKeys)
	}

	put(t, s, "partition-1", "large", make([]byte, cluster.MaxValueBytes))
	put(t, s, "partition-1", "large", make([]byte, cluster.MaxValueBytes))
	if got := droppedKeys(); got != 0 {
		t.Errorf("%d dropped keys are left after further writes, want none", got)
	}
}

// Partitions move away and back again, also across restarts.
func TestDroppedSpaceIsReused(t *testing.T) {
	t.Parallel()
	for _, valueBytes := range []int{100, 5000, 200_000} {
		const partitionBytes, batchBytes, moves = 2 << 20, 200_000, 12
		dir := t.TempDir()
		fill := func(s *Storage, prefix string) {
			for batch := range partitionBytes / batchBytes {
				var changes []cluster.Change
				for i := range batchBytes / valueBytes {
					key := fmt.Sprintf("%s/%03d/%04d", prefix, batch, i)
					changes = append(changes, cluster.Change{Key: key, Value: make([]byte, valueBytes)})
				}
				if err := s.Apply("partition-0", changes); err != nil {
					t.Fatal(err)
				}
			}
		}

		var sizes []int64
		for move := range moves {
			s := open(t, dir)
			if err := s.Drop("partition-0"); err != nil {
				t.Fatal(err)
			}
			prefix := fmt.Sprint(move)
			fill(s, prefix)

			keys := 0
			err := s.Scan("partition-0", "", func(key string, _ []byte) bool {
				keys++
				return strings.HasPrefix(key, prefix)
			})
			if want := partitionBytes / batchBytes * (batchBytes / valueBytes); err != nil || keys != want {
				t.Fatalf("move %d: got %d keys and %v, want the %d new keys", move, keys, err, want)
			}

			_ = s.db.View(func(tx *bbolt.Tx) error {
				for err := range tx.Check() {
					t.Error(err)
				}
				sizes = append(sizes, tx.Size())
				return nil
			})
			s.Close()
		}

		if sizes[moves-1] > sizes[0]+partitionBytes/2 {
			t.Errorf("values of %d bytes: the file has grown with each move: %v", valueBytes, sizes)
		}
	}
}

// bbolt stores a small bucket inside its parent, and a large one in pages of its own. Drop moves both kinds, and later
// writes free several of them in one transaction.
func TestDropsKeepOtherData(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	dir := t.TempDir()
	s := open(t, dir)
	sizes := map[string]map[string]int{"partition-0": {}, "partition-1": {}, "partition-2": {}}

	for step := range 300 {
		partition := fmt.Sprint("partition-", random.IntN(len(sizes)))
		switch draw := random.IntN(20); {
		case draw == 0:
			s.Close()
			s = open(t, dir)
		case draw < 8:
			if err := s.Drop(partition); err != nil {
				t.Fatalf("step %d: %v", step, err)
			}
			clear(sizes[partition])
		default:
			key := fmt.Sprint(random.IntN(10))
			size := []int{0, 10, 5000, 600_000}[random.IntN(4)]
			put(t, s, partition, key, make([]byte, size))
			sizes[partition][key] = size
		}

		for name, want := range sizes {
			got := map[string]int{}
			err := s.Scan(name, "", func(key string, value []byte) bool {
				got[key] = len(value)
				return true
			})
			if err != nil || !maps.Equal(got, want) {
				t.Fatalf("step %d: %s has the sizes %v and the error %v, want %v", step, name, got, err, want)
			}
		}
		_ = s.db.View(func(tx *bbolt.Tx) error {
			for err := range tx.Check() {
				t.Errorf("step %d: %v", step, err)
			}
			return nil
		})
	}
}
