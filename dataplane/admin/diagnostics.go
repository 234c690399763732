package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/problemcode"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// A Diagnostic is a file that a server provides for bug reports. None contains keys, values or credentials.
type Diagnostic struct {
	// Name is the file's name in the archive that "holdfast debug" writes.
	Name string

	path     string
	duration time.Duration // how long the server records before it responds

	// removeKeys removes the keys that a server reveals to callers who may list them. It is nil for other files.
	removeKeys func(content []byte) ([]byte, error)
}

// ClusterDiagnostic returns the file that lists the coordinators, in the format of mapjson.Cluster.
func ClusterDiagnostic() Diagnostic { return Diagnostic{Name: "cluster.json", path: "/v1/cluster"} }

// NodesDiagnostic returns the file that lists the nodes, in the format of mapjson.Nodes.
func NodesDiagnostic() Diagnostic { return Diagnostic{Name: "nodes.json", path: "/v1/nodes"} }

// ProcessDiagnostics returns the files that describe a server's own process.
func ProcessDiagnostics() []Diagnostic {
	return []Diagnostic{
		{Name: "settings.json", path: "/v1/debug/settings"},
		{Name: "metrics.txt", path: "/metrics"},
		{Name: "goroutines.txt", path: "/v1/debug/pprof/goroutine?debug=1"}, // debug=2 would reveal function arguments
		{Name: "heap.pprof", path: "/v1/debug/pprof/heap"},
	}
}

// ViewDiagnostics returns the files that describe a server's view of the whole cluster. They are expensive in a large
// cluster, because the server queries every node for its status.
func ViewDiagnostics() []Diagnostic {
	return []Diagnostic{
		{Name: "partitions.json", path: "/v1/partitions"},
		{Name: "events.json", path: "/v1/events", removeKeys: removePrefixes},
		{Name: "status.json", path: "/v1/status", removeKeys: removeCollectionNames},
	}
}

func removePrefixes(content []byte) ([]byte, error) {
	var events mapjson.Events
	if err := json.Unmarshal(content, &events); err != nil {
		return nil, err
	}
	return json.Marshal(events.HidePrefixes(func(string) bool { return false }))
}

func removeCollectionNames(content []byte) ([]byte, error) {
	var s Status
	if err := json.Unmarshal(content, &s); err != nil {
		return nil, err
	}
	for i := range s.Findings {
		if f := &s.Findings[i]; f.Code == status.LargeCollectionsCode {
			f.Detail = "The names of the keys are left out."
		}
	}
	return json.Marshal(&s)
}

// CoordinatorDiagnostics returns the files that only coordinators provide.
func CoordinatorDiagnostics() []Diagnostic {
	return []Diagnostic{
		{Name: "moves.json", path: "/v1/moves"},
		{Name: "plan.json", path: "/v1/plan"},
		{Name: "overrides.json", path: "/v1/overrides"},
	}
}

// CPUProfile returns a CPU profile of the given duration, rounded down to whole seconds.
func CPUProfile(duration time.Duration) Diagnostic {
	return Diagnostic{
		Name:     "cpu.pprof",
		path:     fmt.Sprintf("/v1/debug/pprof/profile?seconds=%d", duration/time.Second),
		duration: duration,
	}
}

// Download fetches a diagnostic file. It reports the sender even if the server responds with an error.
func (s *Server) Download(ctx context.Context, file Diagnostic) ([]byte, Sender, error) {
	ctx, cancel := context.WithTimeout(ctx, s.client.config.Timeout+file.duration)
	defer cancel()

	for {
		var content []byte
		sender, err := s.requestWithoutTimeout(ctx, http.MethodGet, file.path, &content)
		if err == nil && file.removeKeys != nil {
			content, err = file.removeKeys(content)
			return content, sender, err
		}

		// Servers that share a process, as in "holdfast dev", must take turns recording their profiles.
		response, ok := errors.AsType[*ResponseError](err)
		isBusy := ok && response.Code == problemcode.ProfileInProgress
		if !isBusy || !wait.Sleep(ctx, pollInterval) {
			return content, sender, err
		}
	}
}
