package request

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// idleBackend has only a clock.
type idleBackend struct{ Backend }

func (idleBackend) Now() replica.Time { return 0 }

func TestNewRejectsInvalidOptions(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewRegistry()
	s, err := New(Options{Backend: idleBackend{}, Registerer: registry})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, err := New(Options{Backend: idleBackend{}, Registerer: registry}); err == nil {
		t.Error("with metrics that are registered already: got no error")
	}

	_, err = New(Options{Backend: idleBackend{}, Limits: Limits{RequestMemory: 1, MaxHeaderBytes: 1}})
	for _, want := range []string{"request-memory", "header"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with two invalid limits: got %v, want an error with %q", err, want)
		}
	}

	if _, err := New(Options{}); err == nil {
		t.Error("without a backend: got no error")
	}
}
