package processtest

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// buildDurableServer applies the diff in the library's guide to the guide's server, and returns the binary.
func buildDurableServer(t *testing.T) string {
	t.Helper()
	const example = "../../coordinator/cluster/example/memory"
	page, err := os.ReadFile("../../docs/use/library.md")
	must(t, err)
	_, diff, found := strings.Cut(string(page), "```diff\n")
	if !found {
		t.Fatal("the guide has no diff")
	}
	diff, _, _ = strings.Cut(diff, "```")

	var edits []overlay.Edit
	for hunk := range strings.SplitSeq(diff, "@@\n") {
		edit := overlay.Edit{File: example + "/main.go"}
		for line := range strings.Lines(hunk) {
			if line[0] != '+' {
				edit.Old += line[1:]
			}
			if line[0] != '-' {
				edit.New += line[1:]
			}
		}
		edits = append(edits, edit)
	}

	dir := t.TempDir()
	binary := filepath.Join(dir, "shop")
	must(t, overlay.Build(t.Context(), dir, edits, example, binary))
	return binary
}

// askGuideServer sends a request without a body, and returns an error unless the response is 200 with the wanted text.
func askGuideServer(client *http.Client, m *cluster.Member, method, path, want string) error {
	request, err := http.NewRequest(method, m.URL()+path, nil)
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	if err == nil && (response.StatusCode != http.StatusOK || string(body) != want) {
		return fmt.Errorf("%s %s at %s: got %s %q, want %q", method, path, m.Name, response.Status, body, want)
	}
	return err
}

func tryDial(address string) error {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	return conn.Close()
}

// The keys of a library cluster get out through its servers, and the commands for data nodes say so.
func TestExportFromLibraryCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	binary := filepath.Join(dir, "shop")
	must(t, overlay.Build(t.Context(), dir, nil, "../../coordinator/cluster/example/bbolt", binary))
	c := startShop(t, binary)
	client := &http.Client{Timeout: time.Minute}
	defer client.CloseIdleConnections()
	for _, key := range []string{"a1", "b1"} {
		must(t, askGuideServer(client, c.Nodes[0], http.MethodPost, "/kv/"+key+"/increment", "1"))
	}

	for _, m := range c.Nodes {
		must(t, askGuideServer(client, m, http.MethodGet, "/export?prefix=a", `{"key":"YTE=","value":"MQ=="}`+"\n"))
	}

	for _, args := range [][]string{{"export"}, {"list"}, {"get", "a1"}, {"put", "a1", "v"}} {
		if code, output := holdfast(t, c.Coordinators, args...); code == 0 || !strings.Contains(output, "data nodes") {
			t.Errorf("%s: got exit code %d and %q, want an error about data nodes", args[0], code, output)
		}
	}
}

// startShop starts a cluster of servers that have the flags of the bbolt example.
func startShop(t *testing.T, binary string) *cluster.Cluster {
	t.Helper()
	c := newCluster(t, cluster.Options{
		Coordinators: 1, Partitions: 8, CoordinatorFlags: []string{"--application", "shop"},
		Server: func(m *cluster.Member, coordinators []string) []string {
			return []string{binary, "-id", m.Name, "-dir", m.Data, "-addr", m.HTTP, "-peer-addr", m.Peer, "-coordinators", coordinators[0]}
		},
	})
	must(t, c.Start())
	waitUntil(t, time.Minute, "all replicas are in sync", func() error { return c.FullyReplicated(t.Context()) })
	for _, m := range c.Nodes {
		waitUntil(t, time.Minute, m.Name+" listens", func() error { return tryDial(m.HTTP) })
	}
	return c
}

// The changes in "Make it durable" keep the guide's promises.
func TestDurableServerOfLibraryGuide(t *testing.T) {
	t.Parallel()
	c := startShop(t, buildDurableServer(t))
	leaving := c.Nodes[0]
	others := c.Nodes[1:]

	// Clients increment counters at the other servers, which forward a third of the requests to the leaving one.
	counts := make([]atomic.Int64, 32) // the acknowledged increments of each counter
	client := &http.Client{Timeout: time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: len(counts)}}
	defer client.CloseIdleConnections()
	writing, stopWriting := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stopWriting()
	for i := range counts {
		writers.Go(func() {
			for writing.Err() == nil {
				want := strconv.FormatInt(counts[i].Load()+1, 10)
				if err := askGuideServer(client, others[i%2], http.MethodPost, fmt.Sprintf("/kv/c%d/increment", i), want); err != nil {
					t.Error(err)
					return
				}
				counts[i].Add(1)
			}
		})
	}
	waitUntil(t, time.Minute, "every counter is in use", func() error {
		for i := range counts {
			if counts[i].Load() == 0 {
				return fmt.Errorf("c%d is 0", i)
			}
		}
		return nil
	})

	// The leaving server has an open request: its handler has asked for the body.
	conn := dial(t, leaving.HTTP)
	defer conn.Close()
	responses := bufio.NewReader(conn)
	exchange := func(text string, want int) {
		t.Helper()
		_, errWrite := io.WriteString(conn, text)
		response, errRead := http.ReadResponse(responses, nil)
		must(t, errWrite, errRead)
		if response.StatusCode != want {
			t.Fatalf("the open request: got %s, want %d", response.Status, want)
		}
	}
	exchange("PUT /kv/open HTTP/1.1\r\nHost: shop\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n", http.StatusContinue)

	// After SIGTERM, the server closes its listener, finishes that request, and exits with 0.
	terminated := make(chan error, 1)
	go func() { terminated <- leaving.Terminate(t.Context()) }()
	waitUntil(t, time.Minute, "the listener is closed", func() error {
		if tryDial(leaving.HTTP) == nil {
			return fmt.Errorf("%s accepts connections", leaving.Name)
		}
		return nil
	})
	exchange("hello", http.StatusNoContent)
	must(t, <-terminated)
	stopWriting()
	writers.Wait()

	// Every acknowledged write survives when the remaining servers are killed at once.
	killAll(t, others...)
	must(t, c.Start())
	waitUntil(t, time.Minute, "all values are back", func() error {
		for i := range counts {
			want := strconv.FormatInt(counts[i].Load(), 10)
			if err := askGuideServer(client, leaving, http.MethodGet, fmt.Sprintf("/kv/c%d", i), want); err != nil {
				return err
			}
		}
		return askGuideServer(client, leaving, http.MethodGet, "/kv/open", "hello")
	})
}
