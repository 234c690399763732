package coordinator

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func TestValidateReportsAllErrors(t *testing.T) {
	t.Parallel()
	c := Config{
		ID: "c 1", AdvertisePeerAddr: "h:2", InitialCluster: map[string]string{"c 1": "h:1", "c2": "0.0.0.0:5"},
		Settings: partition.Settings{ReplicationFactor: 3, MinInSync: 4},
	}
	err := c.Validate()
	if err == nil {
		t.Fatal("got no error")
	}
	for _, part := range []string{"id", "data-dir", "peer-addr", "h:2", "0.0.0.0:5", "min-in-sync"} {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("got %v, want an error about %s", err, part)
		}
	}
}
