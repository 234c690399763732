package restore

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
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

func TestValueOfClientIsKept(t *testing.T) {
	t.Parallel()
	var isOverwritten atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		result := `{"status":412,"code":"precondition_failed"}`
		if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), `"put"`) && !strings.Contains(string(body), `"if_none_match":"*"`) {
			result = `{"status":200}`
			isOverwritten.Store(true)
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Holdfast-Node", "n1")
		io.WriteString(w, `{"results":[`+result+`]}`)
	}))
	defer server.Close()
	c, err := client.New(client.Config{Servers: []string{server.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	b := batcher{client: c, keepsValues: true}
	if err := b.put(t.Context(), "k", capture.Value{}); err != nil {
		t.Fatal(err)
	}
	if err := b.flush(t.Context()); err != nil || isOverwritten.Load() {
		t.Errorf("got %v, overwritten: %v; want the value kept, and no error", err, isOverwritten.Load())
	}
}
