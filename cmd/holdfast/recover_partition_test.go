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

	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestRecoverAndUnsafeRecover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var requests []string
		status := http.StatusOK
		var url string
		server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Holdfast-Coordinator", "c1")
			if r.URL.Path == "/v1/cluster" {
				fmt.Fprintf(w, clusterJSON, "c1", strings.TrimPrefix(url, "http://"), "follower")
				return
			}

			w.Header().Set("Holdfast-Operation-Id", r.Header.Get("Holdfast-Operation-Id"))
			b, _ := io.ReadAll(r.Body)
			requests = append(requests, r.Method+" "+r.URL.Path+" "+string(b))
			w.WriteHeader(status)
			if status != http.StatusOK {
				io.WriteString(w, `{"code":"rejected","detail":"not eligible"}`)
				return
			}
			fmt.Fprintf(w, `{"partition":5,"node":"n2","done":%v,"epoch":8,"may_lose":"the last writes"}`, strings.Contains(string(b), "confirm"))
		}))
		defer server.Close()
		url = server.URL

		if code, out, errOut := execute(t, "", "recover", "partition", "5", "--server", url); code != 0 ||
			!strings.Contains(out, "n2 is the primary, in epoch 8") {
			t.Errorf("got exit code %d: %s%s", code, out, errOut)
		}

		code, _, errOut := execute(t, "no\n", "recover", "partition", "partition-5", "--allow-data-loss",
			"--server", url)
		if code != exitNotApplied {
			t.Errorf("not confirmed: got exit code %d, want %d: %s", code, exitNotApplied, errOut)
		}
		for _, want := range []string{tornTransactionsText, "Possible data loss: the last writes"} {
			if !strings.Contains(errOut, want) {
				t.Errorf("not confirmed: got %q, want %q in it", errOut, want)
			}
		}

		if code, out, _ := execute(t, "yes\n", "recover", "partition", "5", "--allow-data-loss", "--server", url); code != 0 || !strings.Contains(out, "n2") {
			t.Errorf("confirmed: got exit code %d: %s", code, out)
		}
		if code, _, _ := execute(t, "", "recover", "partition", "5", "--allow-data-loss", "--yes", "--json", "--server", url); code != 0 {
			t.Errorf("--yes --json: got exit code %d, want 0", code)
		}

		want := []string{`POST /v1/recover {"partition":5}`, `POST /v1/unsafe-recover {"partition":5}`,
			`POST /v1/unsafe-recover {"partition":5}`, `POST /v1/unsafe-recover {"partition":5,"node":"n2","epoch":8,"confirm":true}`,
			`POST /v1/unsafe-recover {"partition":5}`, `POST /v1/unsafe-recover {"partition":5,"node":"n2","epoch":8,"confirm":true}`}
		if strings.Join(requests, "\n") != strings.Join(want, "\n") {
			t.Errorf("got requests\n%s\nwant\n%s", strings.Join(requests, "\n"), strings.Join(want, "\n"))
		}

		status = http.StatusConflict
		if code, _, errOut := execute(t, "", "recover", "partition", "5", "--server", url); code != exitPrecondition ||
			!strings.Contains(errOut, "not eligible") {
			t.Errorf("rejected: got exit code %d, want %d: %s", code, exitPrecondition, errOut)
		}
	})
}

// clusterWithLostPartitions is a coordinator of a cluster where partitions 1 to 3 have no live primary. It
// rejects the recovery of partition 3.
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
	var request adminjson.UnsafeRecoverPartition
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil || *request.Partition == 3 {
		w.WriteHeader(http.StatusConflict)
		fmt.Fprintf(w, `{"code":"rejected","detail":"recover %v with data loss: [n3] must report first"}`, request.Partition)
		return
	}

	if request.Confirm {
		l.mu.Lock()
		l.done = append(l.done, fmt.Sprintf("%v %s", request.Partition, operation))
		l.mu.Unlock()
	}
	fmt.Fprintf(w, `{"partition":%d,"node":"n2","done":%v,"epoch":%d,"may_lose":"the last writes"}`, *request.Partition, request.Confirm, request.Epoch+4)
}

// One confirmation is enough for all partitions.
func TestUnsafeRecoverOfAllLostPartitions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := &clusterWithLostPartitions{}
		server := memnet.NewHTTPServer(l)
		defer server.Close()
		l.url = server.URL
		command := []string{"recover", "partition", "--all", "--allow-data-loss", "--operation-id", "op", "--server", l.url}

		code, _, errOut := execute(t, "no\n", command...)
		if code != exitNotApplied {
			t.Errorf("not confirmed: got exit code %d, want %d: %s", code, exitNotApplied, errOut)
		}
		if len(l.done) > 0 {
			t.Errorf("not confirmed: recovered %v, want none", l.done)
		}
		for _, want := range []string{
			tornTransactionsText,
			"partition-1, partition-2: the replica on n2 would become the primary. Possible data loss: the last writes",
		} {
			if !strings.Contains(errOut, want) {
				t.Errorf("not confirmed: got %q, want %q in it", errOut, want)
			}
		}

		code, out, errOut := execute(t, "yes\n", command...)
		want := []string{partition.ID(1).String() + " op-1", partition.ID(2).String() + " op-2"}
		if !slices.Equal(l.done, want) {
			t.Errorf("confirmed: recovered %v, want %v", l.done, want)
		}
		if code != exitPrecondition {
			t.Errorf("confirmed: got exit code %d, want %d: %s", code, exitPrecondition, errOut)
		}
		if want := "Recovered 2 partitions."; !strings.Contains(out, want) {
			t.Errorf("confirmed: got the output %q, want %q in it", out, want)
		}
		if want := "partition-3: rejected: [n3] must report first"; !strings.Contains(errOut, want) {
			t.Errorf("confirmed: got the error %q, want %q in it", errOut, want)
		}

		for name, args := range map[string][]string{"both": {"--all", "5"}, "neither": nil} {
			args = append([]string{"recover", "partition", "--allow-data-loss", "--server", l.url}, args...)
			if code, _, errOut := execute(t, "", args...); code != exitUsage {
				t.Errorf("%s: got exit code %d, want %d: %s", name, code, exitUsage, errOut)
			}
		}
	})
}
