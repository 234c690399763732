package request

import (
	"context"
	"reflect"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// reportedDeletions runs a node whose coordinators are down for a time, and returns what they get until it has stopped.
func reportedDeletions(t *testing.T, downFor time.Duration, use func(*Deletions)) (got []partition.Deletion) {
	t.Helper()
	var d Deletions
	began := time.Now()
	ctx, stop := context.WithCancel(t.Context())
	go func() {
		defer stop()
		use(&d)
	}()
	d.Run(ctx, func(_ context.Context, report []partition.Deletion) bool {
		if time.Since(began) < downFor {
			return false
		}
		got = append(got, report...)
		return true
	})
	return got
}

func TestDeletionIsReportedAfterOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		got := reportedDeletions(t, 3*time.Hour, func(d *Deletions) {
			d.Add(DeletedRange{Address: "10.0.0.1", Prefix: "none/"})
			d.Add(DeletedRange{Address: "10.0.0.1", Prefix: "users/", Keys: 1000})
			wait.Sleep(t.Context(), time.Second)
			d.Add(DeletedRange{Address: "10.0.0.1", Prefix: "users/", Keys: 7, HasFailed: true})
			wait.Sleep(t.Context(), 4*time.Hour)
		})
		want := partition.Deletion{
			Caller: "10.0.0.1", Address: "10.0.0.1", Prefix: []byte("users/"),
			Keys: 1007, Requests: 2, Failed: 1, Ago: 3 * time.Hour, Took: time.Second,
		}
		if len(got) != 1 || !reflect.DeepEqual(got[0], want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestFrequentDeletionsAreAddedUp(t *testing.T) {
	t.Parallel()
	const seconds = 2 * 3600
	for prefixes, limit := range map[int]int{1: 10, seconds: 3 * (maxRangesPerCaller + 10)} {
		synctest.Test(t, func(t *testing.T) {
			got := reportedDeletions(t, 0, func(d *Deletions) {
				for i := range seconds {
					d.Add(DeletedRange{Caller: "client/cache", Prefix: strconv.Itoa(i % prefixes), Keys: 1})
					if i == seconds/2 {
						d.Add(DeletedRange{Caller: "client/operator", Prefix: "users/", Keys: 1})
					}
					wait.Sleep(t.Context(), time.Second)
				}
			})

			keys := int64(0)
			for _, d := range got {
				keys += d.Keys
				if d.Caller == "client/operator" && (string(d.Prefix) != "users/" || d.Ago > firstDeletionDelay+deletionInterval) {
					t.Errorf("got %+v, want the operator's prefix without delay", d)
				}
			}
			if keys != seconds+1 || len(got) > limit {
				t.Errorf("%d prefixes: got %d keys in %d events, want %d in at most %d", prefixes, keys, len(got), seconds+1, limit)
			}
		})
	}
}
