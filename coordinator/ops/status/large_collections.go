package status

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

const (
	largeCollectionsCode = "large-collections"
	maxLargeCollections  = maxListed
	// nearlyFullCollectionBytes is 90 % of the size limit of a collection.
	nearlyFullCollectionBytes = (1 << 20) * 9 / 10
)

// LargeCollection is a Redis collection that exceeds half of its size limit. Key is empty unless the caller may
// list it.
type LargeCollection struct {
	mapjson.Key
	Partition partition.ID `json:"partition"`
	Bytes     int          `json:"bytes"`
}

// storedKey returns the key including the prefix of its database, or "" if the key is hidden from the caller.
func (c LargeCollection) storedKey() string { return c.Text + string(c.Base64) }

func (c LargeCollection) describe() string {
	if c.storedKey() == "" {
		return fmt.Sprintf("A key in %v that you may not list takes %d KiB.", c.Partition, c.Bytes>>10)
	}

	db, name, _ := database.Split([]byte(c.storedKey()))
	quoted := strings.ReplaceAll(strconv.Quote(string(name)), "`", `\x60`) // backticks would mark a command
	return fmt.Sprintf("The key %s in database %d takes %d KiB.", quoted, db, c.Bytes>>10)
}

// LargeCollections lists the largest collections in descending order.
type LargeCollections []LargeCollection

// Add adds a collection if it is among the largest. If replicas report several sizes for a key, the largest counts.
func (l *LargeCollections) Add(c LargeCollection) {
	all := *l
	sameKey := func(other LargeCollection) bool { return other.storedKey() == c.storedKey() }
	if i := slices.IndexFunc(all, sameKey); i >= 0 {
		all[i].Bytes = max(all[i].Bytes, c.Bytes)
	} else {
		all = append(all, c)
	}

	slices.SortStableFunc(all, func(a, b LargeCollection) int { return cmp.Compare(b.Bytes, a.Bytes) })
	*l = all[:min(len(all), maxLargeCollections)]
}

// VisibleTo returns a copy without the keys that a caller may not list.
func (l LargeCollections) VisibleTo(mayList func(key string) bool) LargeCollections {
	visible := slices.Clone(l)
	for i, c := range visible {
		if !mayList(c.storedKey()) {
			visible[i].Key = mapjson.Key{}
		}
	}
	return visible
}

func (l LargeCollections) describe(mayList func(key string) bool) string {
	return each(l.VisibleTo(mayList), LargeCollection.describe)
}

// checkLargeCollections finds the collections that approach their size limit. The finding names no keys, because all
// callers share the diagnosis and the leader records it in events.
func (d *diagnosis) checkLargeCollections() {
	var largest LargeCollections
	for i := range d.out.Nodes {
		if report := d.nodeReport(d.out.Nodes[i].ID); report != nil {
			for _, c := range report.LargeCollections {
				largest.Add(c)
			}
		}
	}
	if len(largest) == 0 {
		return
	}

	count := plural(len(largest), "Redis collection exceeds", "Redis collections exceed")
	if len(largest) == maxLargeCollections {
		count = "At least " + count
	}

	severity := Info
	title := count + " half of the limit of 1 MiB."
	if largest[0].Bytes >= nearlyFullCollectionBytes {
		severity = Warning
		title = "A Redis collection has reached 90 % of the limit of 1 MiB."
	}

	d.out.largeCollections = largest
	listNone := func(string) bool { return false } // withKeys adds the names for each caller
	d.add(Finding{
		Code:     largeCollectionsCode,
		Severity: severity,
		Runbook:  "A collection is nearly full",
		Title:    title,
		Detail:   largest.describe(listNone),
		ToDo:     "If a collection keeps growing, remove old elements, or split it over several keys.",
		Risk:     "At 1,024 KiB, each command that adds to the collection fails with UNSUPPORTED.",
	})
}

// withKeys returns a copy of the status that names the large collections which a caller may list.
func (s *Status) withKeys(mayList func(key string) bool) *Status {
	named := *s
	named.Findings = slices.Clone(s.Findings)
	for i := range named.Findings {
		if f := &named.Findings[i]; f.Code == largeCollectionsCode {
			f.Detail = s.largeCollections.describe(mayList)
		}
	}
	return &named
}
