package processtest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

func TestStatusNamesLargeCollectionsThatCallerMayList(t *testing.T) {
	t.Parallel()
	c := accessCluster{
		start(t, cluster.Options{
			Coordinators: 1,
			Nodes:        1,
			Partitions:   4,
			Redis:        true,
			Secure:       true,
			NodeFlags:    []string{"--redis-timeout", "1m"},
		}),
		t,
	}

	c.run("role", "set", "app", "--capability", "view", "--grant", "list:app/")
	token := c.newToken()
	member := strings.Repeat("x", 600<<10)
	must(t, c.RunRedis(t.Context(), c.Nodes[0], "SADD app/index "+member+" -> :1\n RPUSH hidden-log "+member+" -> :1"))

	for _, m := range c.Members() {
		waitUntil(t, time.Minute, m.Name+" shows both keys to the admin", func() error {
			if r, err := m.Do(t.Context(), http.MethodGet, "/v1/status", ""); err != nil || !strings.Contains(r.Body, "hidden-log") {
				return fmt.Errorf("got %v, %v", r, err)
			}
			return nil
		})

		waitUntil(t, time.Minute, m.Name+" shows one key to the application", func() error {
			r, err := m.Do(t.Context(), http.MethodGet, "/v1/status", "", "Authorization", "Bearer "+token)
			if err != nil || !strings.Contains(r.Body, "app/index") {
				return fmt.Errorf("got %v, %v", r, err)
			}
			if strings.Contains(r.Body, "hidden-log") {
				t.Errorf("%s names a key that the caller may not list: %s", m.Name, r.Body)
			}
			return nil
		})
	}

	metrics, err := c.Nodes[0].Metrics(t.Context())
	must(t, err)
	if got, want := metrics.Sum("holdfast_storage_largest_collection_bytes"), len(member)+len(`[""]`); int(got) != want {
		t.Errorf("got a largest collection of %v bytes, want %d", got, want)
	}
}
