package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// The command is applied in version 9. It must exit after the last of the responses, and not before.
func TestSettingsSetWaits(t *testing.T) {
	t.Parallel()
	old := partition.Settings{Partitions: 8, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1}
	three := partition.Settings{Partitions: 8, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3}
	for name, test := range map[string]struct {
		args      string
		responses []mapjson.Settings
		code      int
	}{
		"for copies, min-in-sync and primaries": {"replication-factor 3", []mapjson.Settings{
			{Version: 8, AdoptedVersion: 8, Settings: old},
			{Version: 9, AdoptedVersion: 9, Settings: three, TooFewReplicas: 1},
			{Version: 10, AdoptedVersion: 10, Settings: three, TooManyReplicas: 1},
			{Version: 11, AdoptedVersion: 11, Settings: three, OtherMinInSync: 1},
			{Version: 12, AdoptedVersion: 11, Settings: three},
			{Version: 15, AdoptedVersion: 12, Settings: three},
		}, exitOK},
		"min-in-sync needs no other replicas": {"min-in-sync majority",
			[]mapjson.Settings{{Version: 9, AdoptedVersion: 9, Settings: three, TooFewReplicas: 8}}, exitOK},
		"replaced by another command": {"replication-factor 3", []mapjson.Settings{{Version: 10, Settings: old}}, exitPrecondition},
		"detached":                    {"replication-factor 3 --detach", nil, exitOK},
		"zero":                        {"min-in-sync 0", nil, exitUsage},
		"a word":                      {"replication-factor majority", nil, exitUsage},
		"a fixed setting":             {"partitions 16", nil, exitUsage},
		"an unknown setting":          {"replicas 3", nil, exitUsage},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var asked atomic.Int64
				server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					w.Header().Set("Holdfast-Coordinator", "c1")
					w.Header().Set("Holdfast-Operation-Id", r.Header.Get("Holdfast-Operation-Id"))
					switch {
					case r.URL.Path == "/v1/cluster":
						fmt.Fprintf(w, clusterJSON, "c1", r.Host, "leader")
					case r.Method == http.MethodPost:
						io.WriteString(w, applied.body)
					default:
						_ = json.NewEncoder(w).Encode(test.responses[min(int(asked.Add(1)), len(test.responses))-1])
					}
				}))
				defer server.Close()

				code, _, errOut := execute(t, "", strings.Fields("settings set "+test.args+" --server "+server.URL)...)
				if code != test.code || int(asked.Load()) != len(test.responses) {
					t.Errorf("got exit code %d after %d responses, want %d after %d: %s", code, asked.Load(), test.code, len(test.responses), errOut)
				}
			})
		})
	}
}

func TestSettingsSetGivesUpOnALaggingCoordinator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Holdfast-Coordinator", "c1")
			w.Header().Set("Holdfast-Operation-Id", r.Header.Get("Holdfast-Operation-Id"))
			switch {
			case r.URL.Path == "/v1/cluster":
				fmt.Fprintf(w, clusterJSON, "c1", r.Host, "leader")
			case r.Method == http.MethodPost:
				io.WriteString(w, applied.body)
			default:
				io.WriteString(w, `{"version":8}`)
			}
		}))
		defer server.Close()

		code, _, errOut := execute(t, "", "settings", "set", "min-in-sync", "2", "--timeout=2s", "--server", server.URL)
		if code != exitOutcomeUnknown || !strings.Contains(errOut, "outdated") {
			t.Errorf("got exit code %d, want %d: %s", code, exitOutcomeUnknown, errOut)
		}
	})
}
