package coordinatortest

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
)

// TestStorage checks an empty cluster.Storage, in the manner of fstest.TestFS, and returns the first violation of its
// contract. reopen closes the Storage and opens it again; pass nil for an in-memory Storage.
//
// TestStorage uses several partitions concurrently, so run it with the race detector. It cannot tell whether Apply
// syncs its writes.
func TestStorage(s cluster.Storage, reopen func() (cluster.Storage, error)) error {
	var models []*partitionModel
	for i, name := range []string{"metadata", "partition-1", "partition-10"} { // one name is a prefix of another
		models = append(models, &partitionModel{
			name:   name,
			random: rand.New(rand.NewPCG(uint64(i), 0)),
			want:   map[string][]byte{},
		})
	}

	// Each round ends by dropping one of the partitions with similar names.
	for _, dropped := range models[1:] {
		if err := changeAll(s, models); err != nil {
			return err
		}
		if err := dropped.drop(s); err != nil {
			return err
		}
		if err := compareAll(s, models); err != nil {
			return fmt.Errorf("after Drop(%q): %w", dropped.name, err)
		}

		if reopen == nil {
			continue
		}
		var err error
		if s, err = reopen(); err != nil {
			return fmt.Errorf("reopen: %w", err)
		}
		if err := compareAll(s, models); err != nil {
			return fmt.Errorf("after reopen: %w", err)
		}
	}
	return nil
}

const (
	// batchesPerRound is how many batches of changes each partition receives in a round.
	batchesPerRound = 20
	// largeValueBatch is the batch that contains the largest possible value.
	largeValueBatch = 10
	// manyKeysBatch is the batch that contains manyKeys additional keys.
	manyKeysBatch = batchesPerRound - 1
	// manyKeys leaves room for the other keys of its batch, because Apply accepts at most 1,024 changes.
	manyKeys = 1024 - maxBatchKeys
	// maxBatchKeys limits the awkward keys of a batch. One in deletionOdds of their changes is a deletion.
	maxBatchKeys = 10
	deletionOdds = 4
	// shortScanKeys is the limit of the scan that stops early.
	shortScanKeys = 2
	// maxShownKeys limits the keys that an error lists.
	maxShownKeys = 20
)

// valueSizes are the sizes of ordinary values, in bytes.
var valueSizes = []int{0, 1, 100, 5000}

// awkwardKeys are likely to expose bugs in encodings, file names, collations and prefixes.
var awkwardKeys = []string{
	"\x00", "\x00\x00", " ", "%", "..", "/", "0", "0a", "A", "a", "a\x00", "a ", "a/b", "é", "\xfe", "\xff", "\xff\xff",
	strings.Repeat("k", cluster.MaxKeyBytes-1), strings.Repeat("k", cluster.MaxKeyBytes),
}

// partitionModel is the expected content of one partition of the Storage.
type partitionModel struct {
	name   string
	random *rand.Rand
	want   map[string][]byte
}

// runRound applies batches of random changes, and compares the Storage with the model after each one.
func (m *partitionModel) runRound(s cluster.Storage) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // a value may point into a file that is no longer mapped
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("a call panicked, or a value from Get did not stay valid: %v\n%s", p, debug.Stack())
		}
	}()

	// The values from Get must survive later changes, so they are compared with their clones at the end.
	var returned, clones [][]byte
	for batch := range batchesPerRound {
		values, err := m.compare(s)
		if err != nil {
			return err
		}
		for _, value := range values {
			returned = append(returned, value)
			clones = append(clones, bytes.Clone(value))
		}
		changes := m.drawBatch(batch)
		m.apply(changes)
		if err := s.Apply(m.name, changes); err != nil {
			return fmt.Errorf("call Apply(%q): %w", m.name, err)
		}
	}

	if !slices.EqualFunc(returned, clones, bytes.Equal) {
		return fmt.Errorf("a value from Get(%q) did not stay valid after Apply: return a copy", m.name)
	}
	_, err = m.compare(s)
	return err
}

// drop drops the partition from the Storage and the model.
func (m *partitionModel) drop(s cluster.Storage) error {
	// Dropping a partition twice, or one that never existed, must succeed too.
	for _, name := range []string{m.name, m.name, "partition-7"} {
		if err := s.Drop(name); err != nil {
			return fmt.Errorf("call Drop(%q): %w", name, err)
		}
	}
	clear(m.want)
	return nil
}

// randomChanges returns at least one change of distinct awkward keys.
func (m *partitionModel) randomChanges() (changes []cluster.Change) {
	shuffled := m.random.Perm(len(awkwardKeys))
	count := 1 + m.random.IntN(maxBatchKeys)
	for _, i := range shuffled[:count] {
		c := cluster.Change{Key: awkwardKeys[i], Deleted: m.random.IntN(deletionOdds) == 0}
		size := valueSizes[m.random.IntN(len(valueSizes))]
		if !c.Deleted {
			for range size {
				c.Value = append(c.Value, byte(m.random.Uint32()))
			}
		}
		changes = append(changes, c)
	}
	return changes
}

// drawBatch returns random changes for the batch with the given number in its round.
func (m *partitionModel) drawBatch(batch int) []cluster.Change {
	changes := m.randomChanges()
	switch batch {
	case largeValueBatch:
		changes[0] = cluster.Change{Key: changes[0].Key, Value: bytes.Repeat([]byte{0xff}, cluster.MaxValueBytes)}
	case manyKeysBatch:
		for i := range manyKeys {
			changes = append(changes, cluster.Change{Key: fmt.Sprint("many-", i), Value: []byte(m.name)})
		}
	}
	return changes
}

// apply applies changes to the model only.
func (m *partitionModel) apply(changes []cluster.Change) {
	for _, c := range changes {
		if c.Deleted {
			delete(m.want, c.Key)
		} else {
			m.want[c.Key] = bytes.Clone(c.Value)
		}
	}
}

// changeAll changes all partitions concurrently.
func changeAll(s cluster.Storage, models []*partitionModel) error {
	var changing errgroup.Group
	for _, m := range models {
		changing.Go(func() error { return m.runRound(s) })
	}
	return changing.Wait()
}

func compareAll(s cluster.Storage, models []*partitionModel) error {
	for _, m := range models {
		if _, err := m.compare(s); err != nil {
			return err
		}
	}
	return nil
}

// compare reads the partition with Get and Scan. It returns the values from Get.
func (m *partitionModel) compare(s cluster.Storage) (values [][]byte, err error) {
	for _, key := range awkwardKeys {
		got, found, err := s.Get(m.name, key)
		if err != nil {
			return nil, fmt.Errorf("call Get(%q, %.20q): %w", m.name, key, err)
		}
		if want, exists := m.want[key]; found != exists || !bytes.Equal(got, want) {
			return nil, fmt.Errorf("call Get(%q, %.20q): got %.20q and found %t, want %.20q and %t",
				m.name, key, got, found, want, exists)
		}
		values = append(values, got)
	}

	// The full scan asks for one key more than there should be, to notice a surplus key.
	if err := m.compareScan(s, "", len(m.want)+1); err != nil {
		return nil, err
	}
	from := awkwardKeys[m.random.IntN(len(awkwardKeys))]
	return values, m.compareScan(s, from, shortScanKeys)
}

// compareScan scans up to limit keys, starting at from, and compares them with the model.
func (m *partitionModel) compareScan(s cluster.Storage, from string, limit int) error {
	want := slices.DeleteFunc(slices.Sorted(maps.Keys(m.want)), func(key string) bool { return key < from })
	want = want[:min(limit, len(want))]

	var got, wrongValues []string
	err := s.Scan(m.name, from, func(key string, value []byte) bool {
		got = append(got, key)
		if !bytes.Equal(value, m.want[key]) {
			wrongValues = append(wrongValues, key)
		}
		return len(got) < limit
	})

	call := fmt.Sprintf("call Scan(%q, %.20q) until yield has %d keys", m.name, from, limit)
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", call, err)
	case !slices.Equal(got, want):
		return fmt.Errorf("%s: got %d keys %.10q, want %d keys %.10q",
			call, len(got), got[:min(maxShownKeys, len(got))], len(want), want[:min(maxShownKeys, len(want))])
	case len(wrongValues) > 0:
		return fmt.Errorf("%s: got a wrong value for %.20q", call, wrongValues[0])
	}
	return nil
}
