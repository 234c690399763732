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
)

func TestWaitingWritesShareRounds(t *testing.T) {
	t.Parallel()
	const syncTime, duration = 4 * time.Millisecond, time.Second
	for name, test := range map[string]struct {
		callers, wantRate int
		keyOf             func(caller int) string
	}{
		"one key":      {48, 1000, func(int) string { return "hot" }},
		"one hash tag": {48, 1000, func(caller int) string { return fmt.Sprint("{tag}", caller) }},
		"a lone writer waits only for the secondaries and the primary": {1, 125, func(int) string { return "hot" }},
	} {
		t.Run(name, func(t *testing.T) {
			withOnePartition(t, func(t *testing.T, w *kvCluster, _ *kvServer, _ []*kvServer) {
				w.isFast.Store(true)
				for _, s := range w.all() {
					commitSerially(w, s, syncTime)
				}
				for _, s := range w.all() {
					w.put(s, "first", "connects the servers")
				}

				results := putFor(w, test.callers, duration, func(ctx context.Context, s *kvServer, caller, i int) error {
					return s.Put(ctx, test.keyOf(caller), fmt.Append(nil, caller, i))
				})

				if got := results.stored.Load(); got < int64(test.wantRate) {
					t.Errorf("got %d writes in a second, want at least %d", got, test.wantRate)
				}
			})
		})
	}
}

// A Storage may take as long for each change as for a call. Large rounds would then look like a hung disk.
func TestRoundsFitSlowStorage(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, _ []*kvServer) {
		for _, s := range w.all() {
			s.storage.changeTime.Store(int64(20 * time.Millisecond))
		}
		version := primary.Map().Version

		results := putFor(w, 128, 10*time.Second, putNewKey)

		if primary.Map().Version != version {
			t.Error("the map has changed, want no failover")
		}
		if got := results.unknown.Load() + results.rejected.Load(); got > 0 {
			t.Errorf("%d writes have failed", got)
		}
	})
}

func TestKVCallsOfRoundHaveOwnOutcomes(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		w.isFast.Store(true)
		var calls sync.WaitGroup
		mustSucceed := func(call func() error) {
			calls.Go(func() {
				if err := call(); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		put := func(key, value string) {
			mustSucceed(func() error { return primary.Put(t.Context(), key, []byte(value)) })
		}

		// The lock of an update expires while its function waits.
		resumeUpdate := make(chan struct{})
		mustSucceed(func() error {
			return primary.Update(t.Context(), "contested", func(value []byte, _ bool) ([]byte, error) {
				<-resumeUpdate
				return append(value, '!'), nil
			})
		})
		w.sleep(2 * time.Second)

		// One round waits for a secondary, so all other calls wait for the next.
		resumeRound := make(chan struct{})
		others[0].storage.beforeApply.Store(new(func() error {
			<-resumeRound
			return nil
		}))
		put("first", "v")
		put("twice", "earlier")
		put("twice", "later")
		put("contested", "put")
		close(resumeUpdate)
		impatient, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		if err := primary.Put(impatient, "withdrawn", nil); err == nil || errors.Is(err, cluster.ErrOutcomeUnknown) {
			t.Errorf("got %v, want an error without any effect", err)
		}
		close(resumeRound)
		calls.Wait()

		want := map[string]string{"first": "v", "twice": "later", "contested": "put!"}
		for _, s := range w.all() {
			got := s.storage.content("partition-0")
			if !maps.EqualFunc(got, want, func(a []byte, b string) bool { return string(a) == b }) {
				t.Errorf("%s has %q, want %q", s.NodeID(), got, want)
			}
			if got := s.storage.batchSizes(); !slices.Equal(got, []int{1, 2, 1}) {
				t.Errorf("%s has applied lists of %v changes, want 1, 2 and 1", s.NodeID(), got)
			}
		}
	})
}

// If reads joined the round of any write of their key, each conflict would add a large stored value to the message.
func TestConflictsKeepRoundSmall(t *testing.T) {
	withOnePartition(t, func(t *testing.T, w *kvCluster, primary *kvServer, others []*kvServer) {
		const keys = 24
		var calls sync.WaitGroup
		resumeUpdates := make(chan struct{})
		for i := range keys {
			calls.Go(func() {
				err := primary.Update(t.Context(), fmt.Sprint(i), func([]byte, bool) ([]byte, error) {
					<-resumeUpdates
					return []byte("small"), nil
				})
				if err != nil {
					t.Log(err)
				}
			})
		}
		w.sleep(4 * time.Second) // the locks and the leases expire
		for i := range keys {
			w.put(primary, fmt.Sprint(i), strings.Repeat("v", cluster.MaxValueBytes))
		}
		epoch := primary.Map().Partitions[0].Epoch

		resumeRound := make(chan struct{})
		others[0].storage.beforeApply.Store(new(func() error {
			<-resumeRound
			return nil
		}))
		calls.Go(func() { _ = primary.Put(t.Context(), "first", nil) })
		synctest.Wait()
		close(resumeUpdates)
		synctest.Wait()
		for i := range keys {
			calls.Go(func() { _, _, _ = primary.Get(t.Context(), fmt.Sprint(i)) })
		}
		synctest.Wait()
		close(resumeRound)
		calls.Wait()

		if got := primary.Map().Partitions[0].Epoch; got != epoch {
			t.Errorf("the epoch has gone from %d to %d", epoch, got)
		}
	})
}
