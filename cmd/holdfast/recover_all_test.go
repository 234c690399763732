package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet/memhttp"
)

// clusterWithLostPartitions is a coordinator of a cluster where partitions 1 to 3 have no live primary. It
// refuses to recover partition 3.
type clusterWithLostPartitions struct {
	url  string
	mu   sync.Mutex
	done []string // "PARTITION OPERATION-ID" of the confirmed requests
}

func (l *clusterWithLostPartitions) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Holdfast-Coordinator", "c1")
	switch r.URL.Path {
	case "/v1/cluster":
		fmt.Fprintf(w, clusterJSON, "c1", strings.TrimPrefix(l.url, "http://"), "follower")
		return
	case "/v1/nodes":
		io.WriteString(w, `{"nodes":[{"id":"n1","state":"live"},{"id":"n2","state":"live"},{"id":"n3","state":"suspected"}]}`)
		return
	case "/v1/partitions":
		io.WriteString(w, `{"partitions":[{"id":0,"epoch":4,"primary":"n1"},{"id":1,"epoch":4},{"id":2,"epoch":4,"primary":"n3"},{"id":3,"epoch":4}]}`)
		return
	}
	operation := r.Header.Get("Holdfast-Operation-Id")
	w.Header().Set("Holdfast-Operation-Id", operation)
	var request recoveryRequest
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil || request.Partition == 3 {
		w.WriteHeader(http.StatusConflict)
		fmt.Fprintf(w, `{"code":"refused","detail":"unsafe-recover %v: [n3] must report first"}`, request.Partition)
		return
	}
	if request.Confirm {
		l.mu.Lock()
		l.done = append(l.done, fmt.Sprintf("%v %s", request.Partition, operation))
		l.mu.Unlock()
	}
	fmt.Fprintf(w, `{"partition":%d,"node":"n2","done":%v,"epoch":%d,"may_lose":"the last writes"}`, request.Partition, request.Confirm, request.Epoch+4)
}

// One confirmation is enough for all partitions.
func TestUnsafeRecoverOfAllLostPartitions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := &clusterWithLostPartitions{}
		server := memhttp.NewServer(l)
		defer server.Close()
		l.url = server.URL
		command := []string{"unsafe-recover", "--all-lost", "--operation-id", "op", "--server", l.url}
		code, _, errOut := execute(t, "no\n", command...)
		if code != exitNotApplied || len(l.done) > 0 || !strings.Contains(errOut, "partition-1, partition-2: the replica on n2 would become the primary. Possible data loss: the last writes") {
			t.Errorf("not confirmed: got exit code %d, recovered %v: %s", code, l.done, errOut)
		}
		code, out, errOut := execute(t, "yes\n", command...)
		want := []string{partition.ID(1).String() + " op-1", partition.ID(2).String() + " op-2"}
		if code != exitPrecondition || !slices.Equal(l.done, want) || !strings.Contains(out, "Recovered 2 partitions.") ||
			!strings.Contains(errOut, "partition-3: refused: [n3] must report first") {
			t.Errorf("got exit code %d, recovered %v, want %d, %v: %s%s", code, l.done, exitPrecondition, want, out, errOut)
		}
		for name, args := range map[string][]string{"both": {"--all-lost", "--partition", "5"}, "neither": nil} {
			if code, _, errOut := execute(t, "", append([]string{"unsafe-recover", "--server", l.url}, args...)...); code != exitUsage {
				t.Errorf("%s: got exit code %d, want %d: %s", name, code, exitUsage, errOut)
			}
		}
	})
}
