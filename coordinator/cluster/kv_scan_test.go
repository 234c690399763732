package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// scanAll returns "key=value" for each entry, in sorted order.
func scanAll(ctx context.Context, s *kvServer, prefix string) (entries []string, _ error) {
	for entry, err := range s.Scan(ctx, prefix) {
		if err != nil {
			return nil, err
		}
		entries = append(entries, entry.Key+"="+string(entry.Value))
	}
	slices.Sort(entries)
	return entries, nil
}

func TestScanSelectsPrefix(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newKVCluster(t, 4, partition.Settings{Partitions: 4, ReplicationFactor: 2})
		for _, key := range []string{"a", "b", "b/1", "b/2", "b0", "\xff", "\xff\xff"} {
			w.put(w.any(), key, "v")
		}
		w.put(w.any(), "b/empty", "")
		if err := w.any().Delete(t.Context(), "b/2"); err != nil {
			t.Fatal(err)
		}

		for prefix, want := range map[string][]string{
			"":     {"a=v", "b/1=v", "b/empty=", "b0=v", "b=v", "\xff=v", "\xff\xff=v"},
			"b/":   {"b/1=v", "b/empty="},
			"a":    {"a=v"},
			"\xff": {"\xff=v", "\xff\xff=v"},
			"c":    nil,
		} {
			for _, s := range w.all() {
				if got, err := scanAll(t.Context(), s, prefix); err != nil || !slices.Equal(got, want) {
					t.Errorf("prefix %q at %s: got %q, %v, want %q", prefix, s.NodeID(), got, err, want)
				}
			}
		}

		tooLong := strings.Repeat("k", cluster.MaxKeyBytes+1)
		if _, err := scanAll(t.Context(), w.any(), tooLong); !errors.Is(err, cluster.ErrInvalid) {
			t.Errorf("got %v, want ErrInvalid", err)
		}
	})
}

// The loop deletes each key, and later ends early. It has read only the pages that it needed.
func TestScanReadsPagesOnDemand(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		for i := range 5 {
			w.put(primary, fmt.Sprint(i), strings.Repeat("v", cluster.MaxValueBytes))
		}

		for entry, err := range others[0].Scan(t.Context(), "") {
			if err := errors.Join(err, others[0].Delete(t.Context(), entry.Key)); err != nil {
				t.Fatal(err)
			}
			if entry.Key == "2" {
				break
			}
		}

		if got := slices.Sorted(maps.Keys(primary.storage.content("partition-0"))); !slices.Equal(got, []string{"3", "4"}) {
			t.Errorf("the keys %q remain, want 3 and 4", got)
		}
		if got := primary.storage.scans.Load(); got != 3 {
			t.Errorf("got %d pages, want 3", got)
		}
	})
}

func TestKVReplacedPrimaryScansNothing(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		w.g.CutOff(string(primary.NodeID()), coordinatortest.Both)
		coordinatortest.WaitPrimary(t, "k", others[0].Client, others[1].Client)
		w.put(others[0], "k", "v")
		if got, err := scanAll(t.Context(), primary, ""); err == nil {
			t.Errorf("got %q, want an error", got)
		}
	})
}

// Each fault happens in the middle of a partition, while clients write other keys.
func TestScanSeesEachKeyOnceDuringFaults(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"restart", "restart empty", "leave", "join", "drain", "pause"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const keys = 40
				w := newKVCluster(t, 4, partition.Settings{Partitions: 4, ReplicationFactor: 3})
				for i := range keys {
					w.put(w.any(), fmt.Sprint("key-", i), strings.Repeat("v", cluster.MaxValueBytes/4))
				}
				servers := w.all()
				ctx, stop := context.WithCancel(t.Context())
				clients := w.startLoad(ctx)
				defer clients.Wait()
				defer stop()

				var fault sync.WaitGroup
				defer fault.Wait()
				seen := map[string]int{}
				for entry, err := range servers[0].Scan(t.Context(), "") {
					if err != nil {
						t.Fatal(err)
					}
					seen[entry.Key]++
					if seen[entry.Key] > 1 {
						t.Errorf("got %s twice", entry.Key)
					}
					if len(seen) == 1 {
						fault.Go(func() { kvFaults[name](w, servers[1]) })
					}
					w.sleep(50 * time.Millisecond)
				}

				for i := range keys {
					if seen[fmt.Sprint("key-", i)] == 0 {
						t.Errorf("key-%d is missing", i)
					}
				}
			})
		})
	}
}
