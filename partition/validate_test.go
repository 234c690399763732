package partition

import (
	"slices"
	"strings"
	"testing"
)

func TestValidateFindsEveryError(t *testing.T) {
	t.Parallel()
	// n01, n02 and n03 hold partition 0 of a map with min-in-sync 2.
	r := func(n int) Replica { return Replica{Node: NodeID("n0" + string(rune('0'+n))), Store: StoreID(99 + n)} }
	for _, test := range []struct {
		name  string
		spoil func(m *Map, c *Configuration)
		want  string // "" if the map is valid
	}{
		{"as placed", func(*Map, *Configuration) {}, ""},
		{"without a primary", func(_ *Map, c *Configuration) { c.Primary = "" }, ""},
		{"last in-sync replica lost", func(_ *Map, c *Configuration) {
			c.Primary = ""
			c.Replicas = nil
			c.Unavailable = []Replica{{"n01", 5}}
			c.Learners = []Replica{r(1), r(2), r(3)}
			c.Eligible = []Replica{r(2)}
		}, ""},
		{"below min-in-sync", func(_ *Map, c *Configuration) {
			c.Primary = "n01"
			c.Replicas = []Replica{r(1)}
			c.Learners = []Replica{r(2), r(3)}
			c.Eligible = []Replica{r(3)}
		}, ""},
		{"primary without a replica", func(_ *Map, c *Configuration) { c.Primary = "n09" }, "is not in sync"},
		{"primary is a learner", func(_ *Map, c *Configuration) {
			c.Primary = "n03"
			c.Replicas = []Replica{r(1), r(2)}
			c.Learners = []Replica{r(3)}
		}, "is not in sync"},
		{"in sync and learner", func(_ *Map, c *Configuration) { c.Learners = []Replica{r(2)} }, "node \"n02\" is both a learner and in sync"},
		{"not sorted", func(_ *Map, c *Configuration) { slices.Reverse(c.Replicas) }, "not sorted"},
		{"named twice", func(_ *Map, c *Configuration) { c.Learners = []Replica{r(4), r(4)} }, "not sorted"},
		{"other store", func(_ *Map, c *Configuration) { c.Replicas[0].Store++ }, "does not have"},
		{"unknown node", func(_ *Map, c *Configuration) { c.Learners = []Replica{{"n09", 9}} }, "does not have"},
		{"no store", func(_ *Map, c *Configuration) {
			c.Unavailable = []Replica{{Node: "n01"}}
			c.Replicas = nil
			c.Primary = ""
		}, "without a store"},
		{"eligible but not a learner", func(_ *Map, c *Configuration) {
			c.Primary = "n01"
			c.Replicas = []Replica{r(1)}
			c.Eligible = []Replica{r(2)}
		}, "is not a learner"},
		{"eligible at min-in-sync", func(_ *Map, c *Configuration) {
			c.Primary = "n01"
			c.Replicas = []Replica{r(1), r(2)}
			c.Learners = []Replica{r(3)}
			c.Eligible = []Replica{r(3)}
		}, "want fewer than min-in-sync"},
		{"unavailable beside in sync", func(_ *Map, c *Configuration) { c.Unavailable = []Replica{{"n04", 5}} }, "both unavailable and in-sync"},
		{"epoch zero", func(_ *Map, c *Configuration) { c.Epoch = 0 }, "must be set"},
		{"lineage zero", func(_ *Map, c *Configuration) { c.Lineage = 0 }, "must be set"},
		{"wrong index", func(_ *Map, c *Configuration) { c.ID = 1 }, "is at index"},
		{"too few partitions", func(m *Map, _ *Configuration) { m.Partitions = m.Partitions[:1] }, "want 2 as in its settings"},
		{"nodes not sorted", func(m *Map, _ *Configuration) { slices.Reverse(m.Nodes) }, "nodes are not sorted"},
		{"nodes share a store", func(m *Map, _ *Configuration) { m.Nodes[3].Store = 100 }, "have the same store"},
		{"node without incarnation", func(m *Map, _ *Configuration) { m.Nodes[3].IncarnationNumber = 0 }, "must all be set"},
		{"settings", func(m *Map, _ *Configuration) { m.Settings.MinInSync = 4 }, "min-in-sync 4"},
		{"no cluster", func(m *Map, _ *Configuration) { m.ClusterID = "" }, "is not empty"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			m := placedMap(t, nodesIn("", "", "", ""), settings(2, 3))
			c := &m.Partitions[0]
			c.Primary = "n01"
			c.Replicas = []Replica{r(1), r(2), r(3)}

			test.spoil(m, c)
			err := m.Validate()
			switch {
			case test.want == "" && err != nil:
				t.Errorf("got %v for a valid map", err)
			case test.want != "" && (err == nil || !strings.Contains(err.Error(), test.want)):
				t.Errorf("got %v, want %q", err, test.want)
			}
		})
	}
}

func TestValidateReportsAllErrors(t *testing.T) {
	t.Parallel()
	m := placedMap(t, nodesIn("", "", ""), settings(2, 3))
	m.Partitions[0].Epoch = 0
	m.Partitions[1].Primary = "n09"
	err := m.Validate()
	for _, want := range []string{"partition-0", "partition-1"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error for %s", err, want)
		}
	}

	if err := (Settings{Partitions: -1, ReplicationFactor: 3, MinInSync: 9, ExpectNodes: 1}).Validate(); err == nil ||
		strings.Count(err.Error(), "\n") != 2 {
		t.Errorf("got %v, want three errors", err)
	}
	if err := (&Map{}).Validate(); err != nil {
		t.Errorf("got %v for an empty map", err)
	}
}
