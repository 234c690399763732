package processtest

import (
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// sessions are two keys that were written between two times, one with a short TTL and one with a long one.
type sessions struct {
	t           *testing.T
	from, until time.Time
}

// shortTTL must outlast a backup on a loaded machine.
const shortTTL, longTTL = 20 * time.Second, time.Hour

func putSessions(t *testing.T, c *cluster.Cluster) sessions {
	t.Helper()
	s := sessions{t: t, from: time.Now()}
	mustDo(t, c.Nodes[0], http.StatusCreated, "PUT", fmt.Sprint("/v1/kv/s-short?ttl=", shortTTL), "v")
	mustDo(t, c.Nodes[0], http.StatusCreated, "PUT", fmt.Sprint("/v1/kv/s-long?ttl=", longTTL), "v")
	s.until = time.Now()
	return s
}

// tolerance covers the delay of a write, and of the reading of a clock.
func (sessions) tolerance() time.Duration { return 3 * time.Second }

func (s sessions) awaitShortTTL() { <-time.After(time.Until(s.until.Add(shortTTL + s.tolerance()))) }

// wantAged checks that the TTLs of the sessions under a prefix have run since they were written.
func (s sessions) wantAged(c *cluster.Cluster, prefix string) {
	s.t.Helper()
	user := newClient(s.t, client.Config{Timeout: time.Minute}, c.Nodes...)
	if _, err := user.Get(s.t.Context(), prefix+"short"); !errors.Is(err, client.ErrNotFound) {
		s.t.Errorf("%sshort: got the error %v, want that it has expired", prefix, err)
	}

	longest := longTTL - time.Since(s.until) + s.tolerance()
	long, err := user.Get(s.t.Context(), prefix+"long")
	must(s.t, err)
	if shortest := longTTL - time.Since(s.from) - s.tolerance(); long.ExpiresIn < shortest || long.ExpiresIn > longest {
		s.t.Errorf("%slong expires in %v, want %v to %v", prefix, long.ExpiresIn, shortest, longest)
	}
}

func TestExpiredKeysDoNotReturn(t *testing.T) {
	t.Parallel()
	small := cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 2}
	source := recordChanges(t, start(t, small))
	standby := source.startStandby()
	target := restoreFixture{start(t, small), t, newRepository(t)}

	// The standby receives the sessions only after the short one has expired, and the source is down meanwhile.
	must(t, standby.Nodes[0].Pause())
	mustDo(t, source.Nodes[0], http.StatusCreated, "PUT", fmt.Sprint("/v1/kv/star*?ttl=", shortTTL), "v")
	s := putSessions(t, source.Cluster)
	runBackup(t, source.Nodes, 0, "", "create", target.dir, "--name", "a")
	point := source.awaitPoint().Format(time.RFC3339Nano)
	killAll(t, source.Members()...)
	s.awaitShortTTL()

	// An interrupted restore with --keep-expired leaves nothing behind when it is resumed without the flag.
	keeping := target.newJob()
	keeping.KeepsExpired = true
	target.wantError(target.run(keeping, partition.RestoreComplete, killBeforeStep), "killed")
	runBackup(t, target.Nodes, 0, "Dropped 2 keys that expired", "restore", target.dir, "a")
	s.wantAged(target.Cluster, "s-")

	// A prefix that ends with * is no mistake if it matches a key, even one that has expired.
	runBackup(t, target.Nodes, 0, "Dropped 1 key that expired", "restore", target.dir, "a", "--prefix", "star*")

	for name, from := range map[string][]string{"backup": {target.dir, "a"}, "point": {source.dir, "--at", point}} {
		restorePrefix := append([]string{"restore", "--prefix", "s-"}, from...)
		runBackup(t, target.Nodes, 0, "Dropped 1 key that expired", append(restorePrefix, "--to", name+"-")...)
		s.wantAged(target.Cluster, name+"-")

		runBackup(t, target.Nodes, 0, "Restored 2 keys", append(restorePrefix, "--to", "kept-"+name, "--keep-expired")...)
	}

	// After so long a pause, a node first closes the connections that may have waited for it.
	must(t, standby.Nodes[0].Resume())
	awaitCluster(t, standby.Nodes[0], "the standby responds again", func(*mapjson.Cluster) bool { return true })
	runBackup(t, standby.Nodes, 0, "", "promote", "--source-lost")
	s.wantAged(standby, "s-")

	for _, m := range source.Members() {
		must(t, m.Start())
	}
	s.wantAged(source.Cluster, "s-")
}
