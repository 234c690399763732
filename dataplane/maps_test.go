package dataplane

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestCopyLogFollowsLearner(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		learnerOf := func(primary partition.NodeID) partition.Configuration {
			return partition.Configuration{Primary: primary, Learners: replicasOn("n1")}
		}
		inSync := partition.Configuration{Primary: "n1", Replicas: replicasOn("n1")}
		elsewhere := partition.Configuration{Primary: "n2", Learners: replicasOn("n3")}

		var copies copyLog
		for _, step := range []struct {
			name string
			next partition.Configuration
			want string
		}{
			{"first placement", inSync, ""},
			{"no source", learnerOf(""), ""},
			{"start", learnerOf("n2"), `"copying replica" partition=partition-0 source=n2`},
			{"still copying", learnerOf("n2"), ""},
			{"source failed", learnerOf(""), ""},
			{"new source", learnerOf("n3"), `"copying replica" partition=partition-0 source=n3`},
			{"end", inSync, `"replica copied and in sync" partition=partition-0 source=n3 took=0s`},
			{"still in sync", inSync, ""},
			{"second start", learnerOf("n3"), `"copying replica" partition=partition-0 source=n3`},
			{"cancellation", elsewhere, `"copy cancelled, because the partition is no longer assigned to this node" ` +
				"partition=partition-0 source=n3"},
			{"another node's copy", elsewhere, ""},
		} {
			var log bytes.Buffer
			m := &partition.Map{Partitions: []partition.Configuration{step.next}}
			copies.update(slog.New(slog.NewTextHandler(&log, nil)), m, "n1")
			if _, got, _ := strings.Cut(strings.TrimSpace(log.String()), "msg="); got != step.want {
				t.Errorf("%s: got %q, want %q", step.name, got, step.want)
			}
		}
	})
}

func TestNodeWithNewDiskLogsCopies(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const partitions = 4
		var log bytes.Buffer
		c := newCluster(t, 3, partitions)
		c.putAll(0, 20, "n1")
		c.stop("n3")
		c.removeFromInSync("n3")
		c.wipe("n3")

		c.configure = func(c *Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) }
		c.start("n3")
		waittest.Eventually(t, "n3 is in sync", c.isFullyReplicated)
		synctest.Wait()
		c.stop("n3")

		for _, message := range []string{"copying replica", "replica copied and in sync"} {
			if got := strings.Count(log.String(), message); got != partitions {
				t.Errorf("got %q %d times, want %d:\n%s", message, got, partitions, &log)
			}
		}
	})
}
