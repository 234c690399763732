package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/transport/wait"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startOwnCluster starts a cluster of one node, and returns a client and the node's handler.
func startOwnCluster(t *testing.T) (*client.Client, http.Handler) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	peer := l.Addr().String()
	l.Close()

	log := slog.New(slog.DiscardHandler)
	dir := t.TempDir()
	must(t, coordinator.PermitBootstrap(dir))
	c, err := coordinator.Start(t.Context(), coordinator.Config{
		ID: "c1", DataDir: dir, PeerAddr: peer, InitialCluster: map[string]string{"c1": peer}, Logger: log,
		Settings: partition.Settings{Partitions: 4, ReplicationFactor: 1, ExpectNodes: 1},
	})
	must(t, err)
	t.Cleanup(func() { _ = c.Close(context.Background()) })

	n, err := dataplane.Start(t.Context(), dataplane.Config{
		NodeID: "n1", DataDir: t.TempDir(), HTTPAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", Coordinators: []string{peer}, Logger: log,
	})
	must(t, err)
	t.Cleanup(func() { _ = n.Close() })

	kv, err := client.New(client.Config{Servers: []string{n.HTTPAddr()}, Timeout: time.Minute})
	must(t, err)
	t.Cleanup(kv.Close)

	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.HTTPAddr()})
	proxy.ErrorLog = slog.NewLogLogger(log.Handler(), slog.LevelError)
	return kv, proxy
}

const proxyToken = "token-of-the-test"

// observeThrough runs the command against a handler, which receives all requests that have the token. Like a user who
// presses Ctrl-C, it stops the clients when the handler has served enough of each kind.
func observeThrough(t *testing.T, handler http.Handler, enough int) (output string, err error) {
	t.Helper()
	t.Setenv("HOLDFAST_TOKEN", proxyToken)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()

	var mu sync.Mutex
	served := map[string]int{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer "+proxyToken {
			t.Errorf("%s %s lacks the token", r.Method, r.URL)
		}
		r.Header.Del("Authorization")
		if r.URL.Path == "/v1/nodes" { // direct routing would bypass the handler
			http.NotFound(w, r)
			return
		}
		handler.ServeHTTP(w, r)

		kind := r.Method + " " + r.URL.Path
		if isKeyRequest(r, http.MethodPut) {
			kind = "put"
		} else if strings.Contains(r.Header.Get("Idempotency-Key"), "receipts") {
			kind = "transfer"
		} else if strings.HasSuffix(r.URL.Query().Get("prefix"), "account-0-") {
			kind = "accounts"
		}
		mu.Lock()
		defer mu.Unlock()
		served[kind]++
		if min(served["put"]/20, served["transfer"], served["POST /v1/txn"]/3, served["GET /v1/kv"], served["accounts"]) >= enough {
			interrupt()
		}
	}))
	defer server.Close()

	command := observeCommand{
		targetFlags: targetFlags{Server: []string{server.URL}},
		Duration:    time.Hour, Prefix: "chaos/", Clients: 6, Pause: 5 * time.Millisecond, Recovery: 5 * time.Minute,
		Dir: t.TempDir(), CheckTimeout: 5 * time.Minute,
	}
	var out strings.Builder
	err = command.run(ctx, &out)
	return out.String(), err
}

func isKeyRequest(r *http.Request, method string) bool {
	return r.Method == method && strings.HasPrefix(r.URL.Path, "/v1/kv/")
}

// Other keys sort before and after those of the run, and one of them keeps changing.
func TestObserveLeavesOtherKeysAlone(t *testing.T) {
	kv, node := startOwnCluster(t)
	others := []string{"bank-account-0-0", "chaos/mine", "users/ada"}
	for _, key := range others {
		_, err := kv.Put(t.Context(), key, []byte(key))
		must(t, err)
	}
	writing, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	writer.Go(func() {
		for wait.Sleep(writing, 10*time.Millisecond) {
			_, _ = kv.Put(writing, "users/ada", []byte("users/ada"))
		}
	})

	output, err := observeThrough(t, node, 15)
	stop()
	writer.Wait()
	if err != nil || !strings.Contains(output, "Verdict: passed") {
		t.Errorf("got %v after\n%s\nwant that the cluster passes", err, output)
	}

	var remaining []string
	for item, err := range kv.List(t.Context(), "", client.WithValues()) {
		must(t, err)
		remaining = append(remaining, string(item.Value))
	}
	if !slices.Equal(remaining, others) {
		t.Errorf("got the values %.20q afterwards, want %q", remaining, others)
	}
}

// losingWrites acknowledges some writes, but stores them under another key of the same partition.
func losingWrites(node http.Handler) http.Handler {
	var puts atomic.Int64
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isPlain := r.Header.Get("If-Match") == "" && r.Header.Get("If-None-Match") == ""
		key := strings.TrimPrefix(r.URL.Path, "/v1/kv/")
		// Only the history may reveal the loss, and not the writer's own retry or the final wait for the watches.
		isRechecked := strings.Contains(r.Header.Get("Idempotency-Key"), key) || strings.Contains(key, "last")
		if isKeyRequest(r, http.MethodPut) && isPlain && !isRechecked && puts.Add(1)%10 == 0 {
			r.URL.Path = fmt.Sprintf("/v1/kv/lost/{%s}", key)
			r.URL.RawPath = ""
		}
		node.ServeHTTP(w, r)
	})
}

// servingStaleReads responds to some reads with the first value that it has seen of the key.
func servingStaleReads(node http.Handler) http.Handler {
	var first sync.Map
	var gets atomic.Int64
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isKeyRequest(r, http.MethodGet) {
			node.ServeHTTP(w, r)
			return
		}

		response := httptest.NewRecorder()
		node.ServeHTTP(response, r)
		if response.Code == http.StatusOK {
			old, _ := first.LoadOrStore(r.URL.Path, response)
			if gets.Add(1)%10 == 0 {
				response = old.(*httptest.ResponseRecorder)
			}
		}
		for name, values := range response.Header() {
			w.Header()[name] = values
		}
		w.WriteHeader(response.Code)
		_, _ = io.WriteString(w, response.Body.String())
	})
}

// tearingLists omits half of the accounts from each list of a group, so that the list shows half of some transfers.
func tearingLists(node http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if query := r.URL.Query(); strings.Contains(query.Get("prefix"), "account-") {
			query.Set("after", query.Get("prefix")+"4")
			r.URL.RawQuery = query.Encode()
		}
		node.ServeHTTP(w, r)
	})
}

func TestObserveNoticesPlantedFaults(t *testing.T) {
	for name, plant := range map[string]func(http.Handler) http.Handler{
		"lost write": losingWrites, "stale read": servingStaleReads, "torn list": tearingLists,
	} {
		t.Run(name, func(t *testing.T) {
			kv, node := startOwnCluster(t)
			_, err := kv.Put(t.Context(), "ready", nil)
			must(t, err)

			output, err := observeThrough(t, plant(node), 15)
			if !errors.Is(err, errViolation) || !strings.Contains(output, "Verdict: FAILED") {
				t.Errorf("got %v after\n%s\nwant a violation", err, output)
			}
			for item := range kv.List(t.Context(), "chaos/") {
				t.Fatalf("the key %q remains", item.Key)
			}
		})
	}
}

func TestObserveGivesNoVerdictOnFewOperations(t *testing.T) {
	kv, node := startOwnCluster(t)
	_, err := kv.Put(t.Context(), "ready", nil)
	must(t, err)
	server := httptest.NewServer(node)
	defer server.Close()

	command := observeCommand{
		targetFlags: targetFlags{Server: []string{server.URL}},
		Duration:    time.Nanosecond, Prefix: "chaos/", Clients: 1, Recovery: 5 * time.Minute, Dir: t.TempDir(), CheckTimeout: time.Minute,
	}
	err = command.run(t.Context(), io.Discard)
	if !errors.As(err, new(cli.Inconclusive)) || !strings.Contains(err.Error(), "acknowledged writes") {
		t.Errorf("got %v, want too few acknowledged writes", err)
	}
}

// A cluster that is gone can neither be read nor cleaned up, which is no violation.
func TestObserveGivesNoVerdictWithoutRecovery(t *testing.T) {
	kv, node := startOwnCluster(t)
	_, err := kv.Put(t.Context(), "ready", nil)
	must(t, err)

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isKeyRequest(r, http.MethodPut) {
			interrupt()
		}
		if ctx.Err() != nil || r.URL.Path == "/v1/nodes" { // direct routing would bypass the handler
			panic(http.ErrAbortHandler)
		}
		node.ServeHTTP(w, r)
	}))
	defer server.Close()

	command := observeCommand{
		targetFlags: targetFlags{Server: []string{server.URL}},
		Duration:    time.Hour, Prefix: "chaos/", Clients: 1, Recovery: time.Millisecond, Dir: t.TempDir(), CheckTimeout: time.Minute,
	}
	err = command.run(ctx, io.Discard)
	if !errors.As(err, new(cli.Inconclusive)) || !strings.Contains(err.Error(), `holdfast delete --prefix "chaos/`) {
		t.Errorf("got %v, want an inconclusive run, and the command that deletes its keys", err)
	}
}

// asTool is the variable that makes the test binary run as the tool.
const asTool = "CHAOS_TEST_AS_TOOL"

func TestMain(m *testing.M) {
	if os.Getenv(asTool) != "" {
		main()
		return
	}
	m.Run()
}

// Ctrl-C also ends a tee that reads the output, and a broken SSH connection takes the terminal away.
func TestObserveDeletesItsKeysWithoutTerminal(t *testing.T) {
	for _, sent := range []syscall.Signal{syscall.SIGINT, syscall.SIGHUP} {
		t.Run(sent.String(), func(t *testing.T) {
			kv, node := startOwnCluster(t)
			_, err := kv.Put(t.Context(), "ready", nil)
			must(t, err)
			server := httptest.NewServer(node)
			defer server.Close()

			// A child inherits an ignored signal, as under nohup, but not a handled one.
			_, restore := signal.NotifyContext(t.Context(), sent)
			defer restore()

			tool := exec.CommandContext(t.Context(), os.Args[0], "observe", "--server", server.URL, "--duration", "1h",
				"--clients", "1", "--recovery", "5m", "--dir", t.TempDir())
			tool.Env = []string{asTool + "=1"}
			output, err := tool.StdoutPipe()
			must(t, err)
			must(t, tool.Start())

			starting, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			must(t, wait.Until(starting, "the run has written a key", func(ctx context.Context) error {
				for _, err := range kv.List(ctx, "chaos/") {
					return err
				}
				return errors.New("no key exists")
			}))

			must(t, output.Close())
			must(t, tool.Process.Signal(sent))
			err = tool.Wait()
			if !tool.ProcessState.Exited() {
				t.Errorf("got %v, want that the tool finishes its run", err)
			}
			for item := range kv.List(t.Context(), "chaos/") {
				t.Fatalf("the key %q remains", item.Key)
			}
		})
	}
}

func TestObserveRejectsPrefixesThatItsClientsCannotUse(t *testing.T) {
	t.Parallel()
	for prefix, isValid := range map[string]bool{
		"": true, "team:a/chaos/": true, "{a}/": false, "prüfung/": false, " a/": false, strings.Repeat("a", 65): false,
	} {
		command := observeCommand{Prefix: prefix, Clients: 1, Duration: time.Second, Recovery: time.Second}
		if err := command.Validate(); (err == nil) != isValid {
			t.Errorf("%q: got %v, want valid: %v", prefix, err, isValid)
		}
	}
}

func TestClusterFlagSuppliesAddressesAndCertificates(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("HOLDFAST_SERVER", "other.test:7070") // the flag overrides the variable
	dir := filepath.Join(os.Getenv("XDG_CONFIG_HOME"), "holdfast", "shop")
	must(t, os.MkdirAll(dir, 0o700))
	text := "name: shop\nnodes:\n  - {id: n1, host: a.test}\n  - {id: n2, host: '::1'}\n"
	must(t, os.WriteFile(filepath.Join(dir, "cluster.yaml"), []byte(text), 0o600))

	addresses, certsDir, err := (&targetFlags{Cluster: "shop"}).resolve()
	if want := []string{"a.test:7070", "[::1]:7070"}; err != nil || !slices.Equal(addresses, want) || certsDir != dir {
		t.Errorf("got %q, %q, %v; want %q and %q", addresses, certsDir, err, want, dir)
	}
	if _, _, err := (&targetFlags{Cluster: "other"}).resolve(); err == nil {
		t.Error("got no error for a cluster that is not installed")
	}
}

// The clients move from key a to key b during the outage, so no key has an acknowledged write on both of its sides.
func TestLongestRefusalSpansKeys(t *testing.T) {
	t.Parallel()
	put := func(key string, call, end time.Duration, outcome history.Outcome) history.Operation {
		return history.Operation{Kind: history.Put, Key: key, Call: call * time.Second, Return: end * time.Second, Outcome: outcome}
	}
	got := longestRefusal([]history.Operation{
		put("a", 0, 2, history.Applied),
		put("a", 5, 15, history.Unknown),
		put("b", 15, 16, history.NotApplied),
		put("b", 17, 25, history.Applied),
		put("b", 40, 43, history.Applied),
	})
	if got.start != 5*time.Second || got.end != 25*time.Second {
		t.Errorf("got an outage from %v to %v, want from 5s to 25s", got.start, got.end)
	}
}

func TestLongestRefusalKeepsSlowWritesApart(t *testing.T) {
	t.Parallel()
	var writes []history.Operation
	for i := range 10 {
		call := time.Duration(i) * time.Second
		writes = append(writes, history.Operation{
			Kind: history.Put, Key: fmt.Sprint("k", i), Call: call, Return: call + 2*time.Second, Outcome: history.Applied,
		})
	}
	if got := longestRefusal(writes); got.length() != 2*time.Second {
		t.Errorf("got an outage of %v, want the 2s of one write", got.length())
	}
}
