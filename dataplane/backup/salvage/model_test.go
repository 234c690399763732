package salvage

import (
	"bytes"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

var histories = flag.Uint64("histories", 6, "number of histories in TestRandomDamage")

// A random history has failovers, stale nodes, replaced copies and uncommitted entries. Each trial damages
// some of its files, and cluster.salvage compares the result with the committed values.
func TestRandomDamage(t *testing.T) {
	t.Parallel()
	trials := 60
	if testing.Short() {
		trials = 10
	}

	for seed := range *histories {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(seed, 0))
			nodes := []int{3, 3, 1}[seed%3]
			walSize := []int64{shortWAL, longWAL}[seed%2]
			c := newCluster(t, nodes, walSize)
			older := runHistory(c, random)
			if r := c.salvage("no damage", c.dirs...); r.certain < len(c.want)-1 { // the last write may be uncommitted
				t.Fatalf("without damage %d of %d values are certain: %v", r.certain, len(c.want), r.warnings)
			}

			intact := c.files()
			paths := slices.DeleteFunc(slices.Sorted(maps.Keys(intact)), func(path string) bool {
				return strings.HasSuffix(path, "lock")
			})
			for trial := range trials {
				var damaged []string
				for range 1 + random.IntN(3*len(c.nodes)) {
					path := paths[random.IntN(len(paths))]
					damaged = append(damaged, path)
					must(t, os.RemoveAll(path))
					if b := damage(random, bytes.Clone(intact[path]), older[path]); b != nil {
						must(t, os.WriteFile(path, b, 0o600))
					}
				}

				dirs := c.dirs
				if random.IntN(10) == 0 {
					dirs = dirs[random.IntN(len(dirs)):]
				}
				c.salvage(fmt.Sprintf("trial %d with damage in %v", trial, damaged), dirs...)

				for _, path := range damaged {
					must(t, os.RemoveAll(path))
					must(t, os.WriteFile(path, intact[path], 0o600))
				}
			}
		})
	}
}

// The shape of a random history.
const (
	historySteps  = 150
	keysPerPrefix = 20
	maxPadding    = 900

	// The cumulative percentages of the kinds of step. All remaining steps are single writes.
	dropNodeBelow    = 3 // a failover that also removes a node from the in-sync set
	failoverBelow    = 5
	recreateBelow    = 10
	flushBelow       = 25
	transactionBelow = 40
)

// runHistory runs a random history and stops the cluster. It returns older versions of WALs and partition files,
// by path.
func runHistory(c *cluster, random *rand.Rand) (older map[string][]byte) {
	older = map[string][]byte{}
	write := func(id partition.ID, prefix string) *entry.Entry {
		key := fmt.Sprintf("%d-%s%d", uint32(id), prefix, random.IntN(keysPerPrefix))
		if _, exists := c.want[key]; exists && random.IntN(3) == 0 {
			return &entry.Entry{Kind: entry.Delete, Key: []byte(key), Existed: true}
		}
		return put(key, fmt.Sprint(random.Uint64(), strings.Repeat(".", random.IntN(maxPadding))))
	}
	propose := func(id partition.ID) {
		if len(c.inSync) > 1 {
			c.propose(c.inSync[0], id, write(id, "a"))
		}
	}

	for range historySteps {
		id := partition.ID(random.IntN(partitions))
		i := random.IntN(len(c.nodes))
		n := c.nodes[i]
		step := random.IntN(100)

		switch {
		case step < failoverBelow:
			propose(id)
			dropsNode := step < dropNodeBelow && len(c.nodes) > 1
			c.adopt(slices.DeleteFunc(slices.Clone(c.nodes), func(m *node) bool { return dropsNode && m == n })...)
		case step < recreateBelow && !slices.Contains(c.inSync, n):
			c.recreate(n, id)
		case step < flushBelow && n.applied[id] > 0:
			for _, path := range c.glob(i, "*/*.*") {
				older[path], _ = os.ReadFile(path) // the file may be gone
			}
			c.flush(n, id)
		case step < transactionBelow:
			c.commit(id, entry.NewTransaction("", []entry.Entry{*write(id, "a"), *write(id, "b")}))
		default:
			c.commit(id, write(id, "a"))
		}
	}

	propose(0)
	c.stop()
	return older
}

// damage returns the new content of a file, or nil to delete the file.
func damage(random *rand.Rand, b, older []byte) []byte {
	const blockSize = 4096
	used := len(b)
	for used > blockSize && bytes.Count(b[used-blockSize:used], []byte{0}) == blockSize {
		used -= blockSize
	}

	for used > 0 {
		at := random.IntN(used)
		start := at / blockSize * blockSize
		block := b[start:min(len(b), start+blockSize)]
		switch random.IntN(10) {
		case 0:
			return nil
		case 1:
			return b[:at]
		case 2:
			return older
		case 3, 4: // the disk has lost a write
			copy(block, older[min(start, len(older)):])
		case 5:
			clear(block)
		case 6: // the structure of a page is at its start
			block[random.IntN(min(len(block), 80))] ^= 1 << random.IntN(8)
		default:
			b[at] ^= 1 << random.IntN(8)
		}

		if random.IntN(2) == 0 {
			return b
		}
	}
	return nil
}
