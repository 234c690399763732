package memlimit

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

func TestWarnsIfBudgetsExceedMachine(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		limit, machine int64 // MiB
		wantWarning    bool
	}{
		"a small machine":                {noLimit, 512, true},
		"a limit above the machine":      {4096, 512, true},
		"a small machine with a limit":   {384, 512, false},
		"what a machine of 2 GiB leaves": {noLimit, 1900, false},
		"an unknown machine":             {noLimit, noLimit, false},
	} {
		var log strings.Builder
		c := dataplane.Config{Executors: 1, Logger: slog.New(slog.NewTextHandler(&log, nil))}.WithDefaults()

		if err := applyToNode(&c, test.limit*testMiB, test.machine*testMiB, 3, func(int64) {}); err != nil {
			t.Fatalf("%s: %v", name, err)
		}

		if got := strings.Contains(log.String(), "MemoryMax"); got != test.wantWarning {
			t.Errorf("%s: got a warning: %v, want %v; the log:\n%s", name, got, test.wantWarning, &log)
		}
	}
}

func TestSoftLimitCoversChosenConnections(t *testing.T) {
	t.Parallel()
	const connections = 125_000
	c := dataplane.Config{}.WithDefaults()
	byDefault := softLimit(&c, noLimit, 3)

	c.Limits.MaxConnections = connections
	added := softLimit(&c, noLimit, 3) - byDefault

	if want := int64(connections * httpguard.ConnHeap); added != want {
		t.Errorf("%d connections raise the soft limit by %d bytes, want %d", connections, added, want)
	}
}
