package restore

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/capture"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
)

func TestResultsReachThePartitionOfTheirKey(t *testing.T) {
	t.Parallel()
	for _, counts := range [][2]int{{1, 1}, {4, 64}, {64, 4}, {256, partition.Slots}} {
		tags := hashTags(counts[1])
		for _, key := range hashTags(512) {
			from, to := sharingSlots(partition.OfString(key, counts[0]), counts[0], counts[1])
			id := partition.OfString(key, counts[1])
			if int(id) < from || int(id) >= to || partition.OfString(tags[id]+"1", counts[1]) != id {
				t.Fatalf("%v partitions: the result of %s goes to %d up to %d, want %v", counts, key, from, to, id)
			}
		}
	}
}

func TestDifferencesAreNoticed(t *testing.T) {
	t.Parallel()
	const text, age = "text/plain", time.Minute
	for name, c := range map[string]struct {
		got     *client.Value
		ttl     time.Duration
		differs bool
	}{
		"equal":          {&client.Value{Data: []byte("v"), ContentType: text}, 0, false},
		"older":          {&client.Value{Data: []byte("v"), ContentType: text, ExpiresIn: time.Hour - age}, time.Hour, false},
		"expired":        {nil, age, false},
		"missing":        {nil, 0, true},
		"expired early":  {nil, time.Hour, true},
		"other value":    {&client.Value{Data: []byte("w"), ContentType: text}, 0, true},
		"other type":     {&client.Value{Data: []byte("v"), ContentType: "text/html"}, 0, true},
		"other encoding": {&client.Value{Data: []byte("v"), ContentType: text, ContentEncoding: "gzip"}, 0, true},
		"never expires":  {&client.Value{Data: []byte("v"), ContentType: text}, age, true},
		"expires late":   {&client.Value{Data: []byte("v"), ContentType: text, ExpiresIn: time.Hour}, age, true},
		"expires soon":   {&client.Value{Data: []byte("v"), ContentType: text, ExpiresIn: age}, time.Hour, true},
	} {
		if err := compareValue(c.got, capture.Value{Value: []byte("v"), Format: text, TTL: c.ttl}, age); (err != nil) != c.differs {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
