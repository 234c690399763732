package salvage

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

var pageSize = faultfiles.PageSize()

func TestMain(m *testing.M) {
	partitionfile.NewFilePageSize = pageSize
	goleak.VerifyTestMain(m)
}

const partitions = 2

// cluster has real engines, and plays the part of the replication protocol. The first character of a key
// is its partition.
type cluster struct {
	t            *testing.T
	walRetention int64
	dirs         []string
	nodes        []*node
	inSync       []*node
	epoch        partition.Epoch
	lineage      uint32
	logs         [partitions][]*entry.Entry // the committed entries
	want         map[string]string          // the committed values
}

type node struct {
	*storage.Engine
	replica partition.Replica
	states  [partitions]*storage.Partition
	applied [partitions]int
}

// These values of WALRetention keep the whole WAL of a test, or let flushes truncate it.
const (
	longWAL  = 2 << 20
	shortWAL = 128 << 10
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newCluster(t *testing.T, nodes int, walRetention int64) *cluster {
	c := &cluster{t: t, walRetention: walRetention, lineage: 1, want: map[string]string{}}
	for i := range nodes {
		c.dirs = append(c.dirs, t.TempDir())
		n := &node{replica: partition.Replica{Node: partition.NodeID(fmt.Sprint("n", i))}}
		c.nodes = append(c.nodes, n)
		c.start(i)
		must(t, n.BindCluster("test", partition.Settings{Partitions: partitions, MinInSync: min(2, nodes)}))
		n.replica.Store = n.Identity().StoreID
		for id := range partition.ID(partitions) {
			c.recreate(n, id)
		}
	}
	t.Cleanup(c.stop)
	c.adopt(c.nodes...)
	return c
}

func (c *cluster) start(i int) {
	n := c.nodes[i]
	var err error
	n.Engine, err = storage.Open(storage.Options{
		Dir: c.dirs[i], NodeID: n.replica.Node, WALRetention: c.walRetention, DiskReserve: 1, ScrubRate: -1, CompactRate: -1, AddressSpace: 1 << 26,
	})
	must(c.t, err)
	for _, r := range n.TakeRecovered() {
		r.State.Apply(r.Log)
		n.states[r.Partition] = r.State
	}
}

func (c *cluster) stop() {
	for _, n := range c.nodes {
		must(c.t, n.Close())
	}
}

func (c *cluster) recreate(n *node, id partition.ID) {
	n.states[id] = n.CreatePartition(id, c.lineage)
	n.applied[id] = 0
}

func (n *node) sync(records ...entry.Record) {
	done := make(chan struct{})
	n.Append(records, func() { close(done) })
	<-done
}

// adoption returns the record of the current configuration.
func (c *cluster) adoption(id partition.ID) entry.Record {
	conf := &partition.Configuration{ID: id, Epoch: c.epoch, Lineage: c.lineage, MinInSync: min(2, len(c.nodes))}
	for _, n := range c.nodes {
		if slices.Contains(c.inSync, n) {
			conf.Replicas = append(conf.Replicas, n.replica)
		} else {
			conf.Learners = append(conf.Learners, n.replica)
		}
	}
	return entry.Record{Partition: id, Lineage: c.lineage, Adopted: c.epoch, Configuration: conf}
}

// adopt begins an epoch. The other nodes do not learn of it.
func (c *cluster) adopt(inSync ...*node) {
	c.epoch++
	c.inSync = inSync
	for id := range partition.ID(partitions) {
		for _, n := range inSync {
			c.catchUp(n, id)
			n.sync(c.adoption(id))
		}
		c.commit(id, &entry.Entry{Kind: entry.Noop})
	}
}

func (c *cluster) catchUp(n *node, id partition.ID) {
	missing := c.logs[id][n.applied[id]:]
	for chunk := range slices.Chunk(missing, 8) {
		var records []entry.Record
		for _, e := range chunk {
			records = append(records, entry.Record{Partition: id, Lineage: c.lineage, Entry: e})
		}
		n.sync(records...)
		n.states[id].Apply(chunk)
	}
	n.applied[id] += len(missing)
}

func (c *cluster) place(id partition.ID, e *entry.Entry) *entry.Entry {
	e.ClusterVersion = partition.FirstClusterVersion
	e.Place(entry.Position{Sequence: uint64(len(c.logs[id]) + 1), Epoch: c.epoch}, e.LoggedAt)
	return e
}

func (c *cluster) commit(id partition.ID, e *entry.Entry) {
	c.logs[id] = append(c.logs[id], c.place(id, e))
	for i := range e.WriteCount() {
		w := e.Write(i)
		_, w.Existed = c.want[w.KeyString()]
		delete(c.want, w.KeyString())
		if w.Kind == entry.Put {
			c.want[w.KeyString()] = string(w.Value)
		}
	}
	for _, n := range c.inSync {
		c.catchUp(n, id)
	}
}

// propose logs an entry at one node, and does not commit it.
func (c *cluster) propose(n *node, id partition.ID, e *entry.Entry) {
	n.sync(entry.Record{Partition: id, Lineage: c.lineage, Entry: c.place(id, e)})
}

func put(key, value string) *entry.Entry {
	return &entry.Entry{Kind: entry.Put, Key: []byte(key), Value: []byte(value)}
}

// fill writes 30 keys of a partition. A value begins like "<0-07 version>".
func (c *cluster) fill(id partition.ID, version string) {
	padding := max(500, pageSize/64) // a bucket of less than a quarter of a page would be stored inline
	for i := range 30 {
		key := fmt.Sprintf("%d-%02d", uint32(id), i)
		c.commit(id, put(key, "<"+key+" "+version+">"+strings.Repeat(".", padding)))
	}
}

func (c *cluster) flush(n *node, id partition.ID) {
	s, err := n.Snapshot(id)
	must(c.t, err)
	s.Close()
}

// truncate writes to partition 1 until no WAL has a text. Partition 0 must not need that part of the WAL.
func (c *cluster) truncate(text string) {
	for i := range c.nodes {
		for slices.ContainsFunc(c.glob(i, "wal/*"), func(path string) bool {
			b, _ := os.ReadFile(path) // the file may be gone
			return bytes.Contains(b, []byte(text))
		}) {
			c.commit(1, put("1-filler", strings.Repeat(".", 5000)))
			c.flush(c.nodes[i], 1)
		}
	}
}

func (c *cluster) glob(i int, pattern string) []string {
	paths, err := filepath.Glob(filepath.Join(c.dirs[i], pattern))
	must(c.t, err)
	return paths
}

// edit changes some files of a node in place.
func (c *cluster) edit(i int, pattern string, change func([]byte)) {
	for _, path := range c.glob(i, pattern) {
		b, err := os.ReadFile(path)
		must(c.t, err)
		change(b)
		must(c.t, os.WriteFile(path, b, 0o600))
	}
}

func flip(text string) func([]byte) {
	return func(b []byte) {
		for at := bytes.Index(b, []byte(text)); at >= 0; at = bytes.Index(b, []byte(text)) {
			b[at] ^= 1
		}
	}
}

// files returns the content of all directories, by path.
func (c *cluster) files() map[string][]byte {
	all := map[string][]byte{}
	for _, dir := range c.dirs {
		must(c.t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err == nil && !d.IsDir() && d.Name() != "reserve" {
				all[path], err = os.ReadFile(path)
			}
			return err
		}))
	}
	return all
}

type result struct {
	items    map[string]Item
	certain  int
	twice    []string
	warnings []Warning
}

func (r *result) Warn(w Warning) { r.warnings = append(r.warnings, w) }

func (r *result) Item(i Item) error {
	if _, ok := r.items[i.Key]; ok {
		r.twice = append(r.twice, i.Key)
	}
	if i.IsCertain {
		r.certain++
	}
	i.Value = bytes.Clone(i.Value)
	r.items[i.Key] = i
	return nil
}

// salvage checks what must always hold: a certain value is the committed one, and every other key has a warning.
func (c *cluster) salvage(what string, dirs ...string) *result {
	c.t.Helper()
	s, err := Open(dirs)
	must(c.t, err)
	defer s.Close()
	s.passes = len(dirs)

	r := &result{items: map[string]Item{}}
	must(c.t, s.Run(c.t.Context(), []partition.ID{0, 1}, r))
	if len(r.twice) > 0 {
		c.t.Fatalf("%s: got %v twice", what, r.twice)
	}

	for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(c.want)), maps.Keys(r.items)) {
		item := r.items[key]
		if item.IsCertain && string(item.Value) != c.want[key] {
			c.t.Fatalf("%s: %s is certain with %.20q, want %.20q", what, key, item.Value, c.want[key])
		}
		concerns := func(w Warning) bool { return w.Key == key || (w.Key == "" && w.Partition == partition.ID(key[0]-'0')) }
		if !item.IsCertain && !slices.ContainsFunc(r.warnings, concerns) {
			c.t.Fatalf("%s: %s is missing or uncertain, but the warnings are %v", what, key, r.warnings)
		}
	}
	return r
}

func (c *cluster) wantAllCertain() *result {
	c.t.Helper()
	r := c.salvage("all directories", c.dirs...)
	if len(r.warnings) > 0 {
		c.t.Fatalf("%d of %d values are certain: %v", r.certain, len(c.want), r.warnings)
	}
	return r
}
