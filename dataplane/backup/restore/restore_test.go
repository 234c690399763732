package restore

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

func TestResultsReachThePartitionOfTheirKey(t *testing.T) {
	t.Parallel()
	for _, count := range []int{1, 4, 64, partition.Slots} {
		tags := hashTags(count)
		for _, key := range hashTags(512) {
			tag := tags[entry.NewIdempotencyID(nil, []byte(key)).Partition(count)]
			if got, want := partition.OfString(tag+"1", count), partition.OfString(key, count); got != want {
				t.Fatalf("%d partitions: the result of %s goes to %v, want %v", count, key, got, want)
			}
		}
	}
}

func TestResultsAgeWithTheBackup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for age, want := range map[time.Duration]time.Duration{
			-time.Hour:                time.Minute,
			clockMargin:               time.Minute,
			clockMargin + time.Second: 59 * time.Second,
			time.Hour:                 0,
		} {
			for _, clockError := range []time.Duration{0, 2 * time.Hour, -2 * time.Hour} {
				point := time.Now().Add(-clockError - age)
				r := Restore{Manifest: &backup.Manifest{Summary: backup.Summary{Time: point}}, clockError: clockError}
				if got := max(0, r.timeLeft(time.Minute)); got != want {
					t.Errorf("after %v, with a clock that is %v ahead: got %v, want %v", age, clockError, got, want)
				}
			}
		}
	})
}

func TestWeakerClusterIsRejected(t *testing.T) {
	t.Parallel()
	r := Restore{Manifest: &backup.Manifest{Settings: backup.Settings{ReplicationFactor: 3, MinInSync: 2}}}
	for has, want := range map[[2]int]error{{3, 2}: nil, {5, 3}: nil, {2, 2}: ErrRejected, {3, 1}: ErrRejected} {
		if err := r.checkSettings(partition.Settings{ReplicationFactor: has[0], MinInSync: has[1]}); !errors.Is(err, want) {
			t.Errorf("%v: got %v, want %v", has, err, want)
		}
	}
}

func TestPassContinuesAfterDamageAndShowsProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen []Progress
		p := newPasses(&Restore{
			Manifest: &backup.Manifest{Partitions: make([]backup.Partition, 64)},
			Progress: func(p Progress) { seen = append(seen, p) },
		}, batcher{})

		err := p.run(t.Context(), stageKeys, 0 /* first */, func(ctx context.Context, b batcher, id partition.ID) error {
			b.put(ctx, "k", capture.Value{}, aging{})
			if id == 5 {
				<-time.After(progressInterval + time.Second)
			}
			return map[partition.ID]error{2: backup.ErrCorrupt, 40: capture.ErrCorrupt}[id]
		})
		must(t, err)
		if p.damage == nil || !strings.Contains(p.damage.Error(), "[2 40]") {
			t.Errorf("got the damage %v, want that of the partitions [2 40]", p.damage)
		}
		if want := []Progress{{stageKeys, 63, 64}}; !slices.Equal(seen, want) {
			t.Errorf("got the progress %v, want %v", seen, want)
		}
	})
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
		"fast clock":     {nil, age + age/10, false},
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
	if err := b.put(t.Context(), "k", capture.Value{}, aging{}); err != nil {
		t.Fatal(err)
	}
	if err := b.flush(t.Context()); err != nil || isOverwritten.Load() {
		t.Errorf("got %v, overwritten: %v; want the value kept, and no error", err, isOverwritten.Load())
	}
}

// fakeNode serves a cluster of four partitions. write gets the key of each operation, and returns its result.
func fakeNode(t *testing.T, list func() string, write func(key string) string) client.Config {
	t.Helper()
	var mu sync.Mutex
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Holdfast-Node", "n1")
		switch r.URL.Path {
		case "/v1/cluster":
			io.WriteString(w, `{"settings":{"partitions":4,"replication_factor":1},"cluster_version":2}`)
		case "/v1/kv":
			if r.URL.Query().Get("consistency") != "per_key" {
				t.Errorf("got the list %s, want one without a snapshot, which could pause writers", r.URL)
			}
			io.WriteString(w, `{"items":[`+list()+`]}`)
		default:
			var batch struct {
				Operations []struct {
					Key []byte `json:"key_base64"`
				}
			}

			json.NewDecoder(r.Body).Decode(&batch)
			var results []string
			for _, op := range batch.Operations {
				results = append(results, write(string(op.Key)))
			}
			io.WriteString(w, `{"results":[`+strings.Join(results, ",")+`]}`)
		}
	}))
	t.Cleanup(server.Close)
	return client.Config{Servers: []string{server.URL}}
}

func TestLowerClusterVersionIsRejected(t *testing.T) {
	t.Parallel()
	r := Restore{Manifest: &backup.Manifest{Settings: backup.Settings{ReplicationFactor: 1}}}
	r.Manifest.ClusterVersion = partition.ClusterVersion3
	r.Client = fakeNode(t, func() string { return "" }, nil)
	r.Step = func(context.Context, partition.RestoreStep) error { return errors.New("the restore has begun") }

	_, errAll := r.All(t.Context())
	_, _, errPrefix := r.Prefix(t.Context(), "a", "a", KeepExisting)
	for _, err := range []error{errAll, errPrefix} {
		if !errors.Is(err, ErrRejected) || !strings.Contains(err.Error(), "holdfast upgrade finish") {
			t.Errorf("got %v, want a rejection that names the command", err)
		}
	}

	r.AllowsWeaker = true
	if _, _, err := r.Prefix(t.Context(), "a", "a", KeepExisting); err != nil {
		t.Errorf("with AllowsWeaker: %v", err)
	}
}

func TestPrefixIsRestoredAroundMalformedCollections(t *testing.T) {
	t.Parallel()
	changes := newChangeSet([]capture.Point{{}}, t.TempDir(), 1<<20 /* memoryBytes */)
	defer changes.close()
	for _, e := range []entry.Entry{
		{Kind: entry.Put, Key: []byte("old/bad"), Value: []byte(`{"age":37}`), Format: entry.HashFormat},
		{Kind: entry.Put, Key: []byte("old/hash"), Value: []byte(`{"age":"37"}`), Format: entry.HashFormat},
		{Kind: entry.Put, Key: []byte("old/text"), Value: []byte(`{"age":37}`)},
	} {
		must(t, changes.addEntry(0, &e))
	}

	base := &backup.Manifest{Partitions: make([]backup.Partition, 1)}
	base.Missing = []partition.ID{0} // the base backup then needs no files
	sent := make(chan string, 6)
	r := Restore{Manifest: base, KeepsExpired: true, changes: changes}
	r.Client = fakeNode(t, func() string { return "" }, func(key string) string {
		sent <- key
		if key == "new/bad" {
			return `{"status":400,"code":"bad-format"}`
		}
		return `{"status":200,"etag":"1","value":"v"}`
	})

	selected, _, err := r.Prefix(t.Context(), "old/", "new/", RejectExisting)
	if want := `1 in all, beginning with ["old/bad"]`; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %s", err, want)
	}
	if selected.Keys != 2 {
		t.Errorf("got %d restored keys, want 2", selected.Keys)
	}

	var got []string
	for len(sent) > 0 {
		got = append(got, <-sent)
	}
	if want := []string{"new/hash", "new/text", "new/hash", "new/text"}; !slices.Equal(got, want) {
		t.Errorf("got operations for %q, want the writes and then the reads %q", got, want)
	}
}

// A standby deletes its keys, and a restore counts them. The fake node fails the test if either asks for a snapshot.
func TestWalksOverAllKeysTakeNoSnapshot(t *testing.T) {
	t.Parallel()
	var isDeleted atomic.Bool
	c, err := client.New(fakeNode(t, func() string { return `{"key":"old"}` }, func(key string) string {
		isDeleted.CompareAndSwap(false, key == "old")
		return `{"status":200}`
	}))
	must(t, err)
	defer c.Close()

	standby := follower{cluster: &partition.Map{Partitions: make([]partition.Configuration, 4)}}
	if err := standby.deleteAll(t.Context(), batcher{client: c}); err != nil || !isDeleted.Load() {
		t.Errorf("got %v, and the key deleted: %t; want it deleted", err, isDeleted.Load())
	}

	restore := fullRestore{Restore: &Restore{}, restorer: c}
	if err := restore.checkNoExtraKeys(t.Context(), keyCounts{}); !errors.Is(err, ErrDiffers) {
		t.Errorf("got %v for an extra key, want ErrDiffers", err)
	}
}

// A client's write is logged when the restore begins, and commits only with the next entry of its partition.
func TestUncommittedWriteOfClientIsFound(t *testing.T) {
	t.Parallel()
	for _, key := range hashTags(4) {
		committed := ""
		phase := partition.RestorePhase("")
		r := Restore{
			AllowsWeaker: true,
			Manifest:     &backup.Manifest{Settings: backup.Settings{ReplicationFactor: 1}},
			Step:         func(_ context.Context, s partition.RestoreStep) error { phase = s.Restore.Phase; return nil },
		}

		r.Client = fakeNode(t, func() string { return committed }, func(written string) string {
			if partition.OfString(written, 4) == partition.OfString(key, 4) {
				committed = `{"key":"` + key + `"}`
			}
			return `{"status":200}`
		})

		if _, err := r.All(t.Context()); !errors.Is(err, ErrRejected) || phase != partition.RestoreRejected {
			t.Errorf("%s: got %v in the phase %q, want a rejection", key, err, phase)
		}
	}
}

// A client may have changed a restored key, so only the other keys of the batch are written again.
func TestRestoredKeyIsNotWrittenAgain(t *testing.T) {
	t.Parallel()
	written := make(chan string, 10)
	c, err := client.New(fakeNode(t, nil, func(key string) string {
		written <- key
		if len(written) == 2 {
			return `{"status":504,"code":"outcome-unknown"}`
		}
		return `{"status":200}`
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	b := batcher{client: c}
	err = errors.Join(
		b.put(t.Context(), "a", capture.Value{}, aging{}), b.put(t.Context(), "b", capture.Value{}, aging{}), b.flush(t.Context()))
	if err != nil || len(written) != 3 {
		t.Errorf("got %v after %d writes, want 3 writes", err, len(written))
	}
}

// Two different transactions with one Idempotency-Key may have left a result in each of their homes.
func TestSecondResultOfIdempotencyKeyIsSkipped(t *testing.T) {
	t.Parallel()
	c, err := client.New(fakeNode(t, nil, func(string) string { return `{"status":422,"code":"idempotency-key-reused"}` }))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	b := batcher{client: c}
	if err := errors.Join(b.remember(t.Context(), "a", capture.Remembered{TTL: time.Minute}), b.flush(t.Context())); err != nil {
		t.Errorf("got %v, want the restore to continue", err)
	}
}

func TestBatchOfEndedRestoreIsNotRetried(t *testing.T) {
	t.Parallel()
	c, err := client.New(fakeNode(t, nil, func(string) string { return `{"status":504,"code":"outcome-unknown"}` }))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	b := batcher{client: c, checkRetry: func(context.Context) error { return ErrComplete }}
	if err := errors.Join(b.put(t.Context(), "a", capture.Value{}, aging{}), b.flush(t.Context())); !errors.Is(err, ErrComplete) {
		t.Errorf("got %v, want %v", err, ErrComplete)
	}
}
