package salvage

import (
	"bytes"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

func TestCommitRecordsResolveLocks(t *testing.T) {
	t.Parallel()
	step := entry.Step{ID: entry.TransactionID{Origin: 0x5151515151515151}, Home: 1, Branch: entry.Then}
	const encodedID = "QQQQQQQQ"
	writes := []entry.Entry{*put("0-key", "<new>"), {Kind: entry.Delete, Key: []byte("0-deleted")}}

	decide := func(c *cluster) {
		c.commit(1, entry.NewDecide(step, "", nil))
		c.want["0-key"] = "<new>"
		delete(c.want, "0-deleted")
	}
	flush := func(c *cluster) {
		for _, n := range c.nodes {
			c.flush(n, 0)
		}
		c.truncate(encodedID)
	}

	damage := func(file string, nodes int) func(*cluster) {
		return func(c *cluster) {
			c.stop()
			for i := range nodes {
				c.edit(i, file, func(b []byte) { copy(b, bytes.ReplaceAll(b, []byte(encodedID), []byte("QQQQQQQP"))) })
			}
		}
	}
	proposeDecide := func(c *cluster) { c.propose(c.nodes[0], 1, entry.NewDecide(step, "", nil)) }
	proposeFinish := func(c *cluster) { c.propose(c.nodes[0], 0, entry.NewFinish(step, writes)) }

	type steps []func(*cluster)
	for name, test := range map[string]struct {
		steps     steps
		want      string
		isCertain bool
	}{
		"undecided":             {nil, "<old>", true},
		"decided":               {steps{decide}, "<new>", true},
		"uncommitted decision":  {steps{proposeDecide}, "<new>", false},
		"uncommitted finish":    {steps{decide, proposeFinish}, "<new>", true},
		"flushed":               {steps{decide, flush}, "<new>", true},
		"lock damaged once":     {steps{decide, flush, damage(firstFile, 1)}, "<new>", true},
		"lock damaged":          {steps{decide, flush, damage(firstFile, 2)}, "<old>", false},
		"commit record damaged": {steps{decide, flush, damage("partitions/00001.db", 2)}, "<old>", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 2, shortWAL)
			c.commit(0, put("0-key", "<old>"))
			c.commit(0, put("0-deleted", "<old>"))
			c.commit(0, entry.NewPrepare(step, entry.Lock{Then: writes}))
			for _, do := range test.steps {
				do(c)
			}
			c.stop()

			all := c.salvage(name, c.dirs...)
			s, err := Open(c.dirs)
			must(t, err)
			defer s.Close()
			withoutHome := &result{items: map[string]Item{}}
			must(t, s.Run(t.Context(), []partition.ID{0}, withoutHome))

			for scope, r := range map[string]*result{"all partitions": all, "without the home partition": withoutHome} {
				got := r.items["0-key"]
				if string(got.Value) != test.want {
					t.Errorf("%s: got the value %q, want %q", scope, got.Value, test.want)
				}
				if got.IsCertain != test.isCertain {
					t.Errorf("%s: the value is certain: %t, want %t", scope, got.IsCertain, test.isCertain)
				}
				if (len(r.warnings) == 0) != test.isCertain {
					t.Errorf("%s: got the warnings %v, want any: %t", scope, r.warnings, !test.isCertain)
				}
			}
		})
	}
}
