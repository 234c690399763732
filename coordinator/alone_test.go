package coordinator_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/cluster/memstorage"
	"github.com/holdfast-io/holdfast/partition"
)

func startDevCoordinator(ctx context.Context, dir, addr string) (*coordinator.Coordinator, error) {
	if err := coordinator.PermitBootstrap(dir); err != nil {
		return nil, err
	}
	return coordinator.Start(ctx, coordinator.Config{
		ID:             "c1",
		DataDir:        dir,
		PeerAddr:       addr,
		InitialCluster: map[string]string{"c1": addr},
		Application:    "shop",
		Settings:       partition.Settings{ReplicationFactor: 1},
	})
}

// The library's guide shows startDevCoordinator.
func TestLibraryServerRunsAlone(t *testing.T) {
	t.Parallel()
	source, errSource := os.ReadFile("alone_test.go")
	page, errPage := os.ReadFile("../docs/use/library.md")
	if err := errors.Join(errSource, errPage); err != nil {
		t.Fatal(err)
	}
	_, shown, found := strings.Cut(string(page), "func startDevCoordinator")
	shown, _, _ = strings.Cut(shown, "```")
	if !found || !strings.Contains(string(source), shown) {
		t.Errorf("the guide differs from startDevCoordinator:\n%s", shown)
	}

	addr := freePort()
	c, err := startDevCoordinator(t.Context(), t.TempDir(), addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(context.Background())
	client, err := cluster.Join(t.Context(), cluster.Config{
		Application: "shop", NodeID: "s1", PeerAddr: freePort(), Coordinators: []string{addr}, Storage: memstorage.New(),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close(context.Background())

	if err := client.Put(t.Context(), "k", []byte("v")); err != nil {
		t.Fatal(err)
	}
	if value, _, err := client.Get(t.Context(), "k"); string(value) != "v" {
		t.Errorf("got %q, %v, want v", value, err)
	}
}
