package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestMain(m *testing.M) {
	if os.Getenv(runAsHoldfast) != "" {
		main()
	}
	goleak.VerifyTestMain(m)
}

// runInMemory runs a command that reaches the servers of package memnet.
func runInMemory(ctx context.Context, args []string, in io.Reader, out, errOut io.Writer) (code int) {
	transport := memnet.NewHTTPTransport()
	defer transport.CloseIdleConnections()
	return runCommand(ctx, &terminal{in: in, out: out, err: errOut, args: args}, transport)
}

// execute is runInMemory with a text as standard input. It returns what the command has printed.
func execute(t *testing.T, input string, args ...string) (code int, out, errOut string) {
	t.Helper()
	var o, e bytes.Buffer
	code = runInMemory(t.Context(), args, strings.NewReader(input), &o, &e)
	return code, o.String(), e.String()
}

// newFakeNode starts an HTTP server that responds to requests, such as "GET /v1/nodes", with these bodies.
func newFakeNode(t *testing.T, responses map[string]string, status int) string {
	t.Helper()
	server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Holdfast-Node", "n4")
		body, ok := responses[r.Method+" "+r.URL.Path]
		if !ok {
			w.WriteHeader(http.StatusNotFound)
			io.WriteString(w, `{"code":"no-such-route","detail":"no such route"}`)
			return
		}

		h.Set("ETag", `"0000002a-7"`)
		h.Set("Holdfast-Role", "none")
		h.Set("Holdfast-Partition", "partition-12")
		h.Set("Holdfast-Route", "n4 > n2 (primary) > n1, n3")
		w.WriteHeader(status)
		io.WriteString(w, body)
	}))
	t.Cleanup(server.Close)

	return server.URL
}

func TestExitCodesOfDataCommands(t *testing.T) {
	t.Parallel()
	problem := func(code string) map[string]string {
		text := fmt.Sprintf(`{"code":%q,"detail":"the reason"}`, code)
		return map[string]string{"GET /v1/kv/k": text, "PUT /v1/kv/k": text, "DELETE /v1/kv/k": text}
	}

	for _, c := range []struct {
		name             string
		status           int
		code             string
		get, put, delete int
	}{
		{"absent", 404, "key-not-found", exitFailure, exitFailure, exitFailure},
		{"precondition", 412, "precondition-failed", exitPrecondition, exitPrecondition, exitPrecondition},
		{"too large", 413, "value-too-large", exitUsage, exitUsage, exitUsage},
		{"unavailable", 503, "unavailable", exitNotApplied, exitNotApplied, exitNotApplied},
		{"unknown", 504, "outcome-unknown", exitNotApplied, exitOutcomeUnknown, exitOutcomeUnknown},
		{"in progress", 409, "in-progress", exitNotApplied, exitOutcomeUnknown, exitOutcomeUnknown},
		{"key of another request", 422, "idempotency-key-reused", exitUsage, exitUsage, exitUsage},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server := newFakeNode(t, problem(c.code), c.status)
				timeout := "30s"
				if c.get == exitNotApplied { // the command retries until its timeout
					timeout = "1s"
				}

				var commands sync.WaitGroup
				for command, want := range map[string]int{"get": c.get, "put": c.put, "delete": c.delete} {
					args := []string{command, "k", "--server", server, "--timeout", timeout}
					if command == "put" {
						args = append(args, "v")
					}
					commands.Go(func() {
						code, out, errOut := execute(t, "", args...)
						// The last attempt may run into the deadline.
						hasReason := strings.Contains(errOut, "the reason") || strings.Contains(errOut, context.DeadlineExceeded.Error())
						if !hasReason {
							t.Errorf("%s: got %q, want the server's reason or the deadline in it", command, errOut)
						}
						if code != want {
							t.Errorf("%s: got exit code %d, want %d: %s", command, code, want, errOut)
						}
						if out != "" {
							t.Errorf("%s: got the output %q, want none", command, out)
						}
					})
				}
				commands.Wait()
			})
		})
	}

	if code, _, _ := execute(t, "", "put", "k", "v", "--server", memnet.FreeHTTPAddr(), "--timeout", "100ms"); code != exitNotApplied {
		t.Errorf("no server: got exit code %d, want %d", code, exitNotApplied)
	}
}

func TestGetPrintsRawValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := newFakeNode(t, map[string]string{"GET /v1/kv/k": "a\x00b\n"}, 200)
		code, out, errOut := execute(t, "", "get", "k", "-v", "--server", memnet.FreeHTTPAddr(), "--server", server)
		if code != 0 {
			t.Errorf("got exit code %d, want 0: %s", code, errOut)
		}
		if want := "a\x00b\n"; out != want {
			t.Errorf("got the value %q, want %q", out, want)
		}
		const route = "received by n4, which has no replica of partition-12; forwarded to n2, the primary; " +
			"read on n2; 2 attempts; "
		if !strings.HasPrefix(errOut, route) {
			t.Errorf("got the route %q, want it to begin with %q", errOut, route)
		}

		code, out, _ = execute(t, "", "get", "k", "--json", "--server", server)
		var result map[string]any
		if err := json.Unmarshal([]byte(out), &result); err != nil {
			t.Fatalf("--json: got exit code %d and %q, want JSON: %v", code, out, err)
		}
		if code != 0 {
			t.Errorf("--json: got exit code %d, want 0", code)
		}
		for field, want := range map[string]any{"value": "a\x00b\n", "partition": 12.0} {
			if got := result[field]; got != want {
				t.Errorf("--json: got the %s %#v, want %#v", field, got, want)
			}
		}

		binary := newFakeNode(t, map[string]string{"GET /v1/kv/k": "\xff"}, 200)
		if _, out, _ = execute(t, "", "get", "k", "--json", "--server", binary); !strings.Contains(out, `"value_base64": "/w=="`) {
			t.Errorf("got %s, want the value in base64", out)
		}

		if code, out, _ = execute(t, "", "get", "absent", "--json", "--server", server); code != exitUsage {
			t.Errorf("got exit code %d, want %d: %s", code, exitUsage, out)
		}
	})
}

func TestEmptyBackupListSaysWhatToCheck(t *testing.T) {
	t.Parallel()
	if code, _, errOut := execute(t, "", "backup", "list", t.TempDir()); code != 0 || !strings.Contains(errOut, "There is no backup in") {
		t.Errorf("got exit code %d and %q, want 0 and a hint", code, errOut)
	}
}

func TestPutReadsStandardInput(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var got []string
		server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			b, _ := io.ReadAll(r.Body)
			got = append(got, string(b))
			w.Header().Set("Holdfast-Node", "n4")
			w.Header().Set("ETag", `"0000002a-7"`)
		}))
		defer server.Close()

		for _, args := range [][]string{{"put", "k", "-"}, {"put", "k", "given"}, {"put", "k", ""}, {"put", "--", "k", "-5"}} {
			if code, _, errOut := execute(t, "input\n", append([]string{"put", "--server", server.URL}, args[1:]...)...); code != 0 {
				t.Errorf("%v: got exit code %d, want 0: %s", args, code, errOut)
			}
		}
		if want := "[input\n given  -5]"; fmt.Sprint(got) != want {
			t.Errorf("got values %q, want %q", got, want)
		}
	})
}

func TestUsageErrors(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := []string{"node", "--id", "n1", "--data-dir", dir, "--coordinators", "127.0.0.1:1"}
	coordinator := []string{"coordinator", "--id", "c1", "--data-dir", dir}

	for name, c := range map[string]struct {
		args []string
		want string
	}{
		"unknown command":        {[]string{"nonsense"}, "nonsense"},
		"unknown flag":           {[]string{"node", "--nonsense"}, "nonsense"},
		"missing flags":          {[]string{"node"}, "--id"},
		"address without a port": {append(node, "--http-addr", "localhost"), "HOST:PORT"},
		"port out of range":      {append(node, "--peer-addr", "localhost:99999"), "65535"},
		"all interfaces, not advertised": {append(node, "--http-addr", "0.0.0.0:7070"),
			"--advertise-http-addr"},
		"all interfaces advertised": {append(node, "--peer-addr", "0.0.0.0:1", "--advertise-peer-addr", "[::]:1"), "cannot connect"},
		"coordinator's address":     {append(coordinator, "--initial-cluster", "c1=a", "--http-addr", ":7080"), "--advertise-http-addr"},
		"settings": {append(coordinator, "--initial-cluster", "c1=127.0.0.1:1",
			"--replication-factor", "2", "--min-in-sync", "3"), "min-in-sync"},
		"a coordinator's name":          {append(coordinator, "--initial-cluster", "c1=a:1", "--id", "c 1"), "letters, digits"},
		"a node's name":                 {append(node, "--id", "n1,n2"), "letters, digits"},
		"all addresses of an interface": {append(node, "--peer-addr", "[::%eth0]:1"), "--advertise-peer-addr"},
		"a size without a unit":         {append(node, "--memtable-size", "512"), "512MiB"},
		"home of another user":          {append(node, "--data-dir", "~bob/d"), "home directory"},
		"value that looks like a flag":  {[]string{"put", "k", "-5"}, "after --: holdfast put -- ..."},
		"help for nothing":              {[]string{"help", "nonsense"}, "nonsense"},
		"no nodes":                      {[]string{"dev", "--nodes", "0"}, "at least 1"},
		"log level":                     {append(node, "--log-level", "loud"), "log-level"},
		"log format":                    {append(node, "--log-format", "xml"), "log-format"},
		"size":                          {append(node, "--memtable-size", "-1"), "memtable-size"},
		"server":                        {[]string{"get", "k", "--server", "ftp://x"}, "server"},
		"conditions":                    {[]string{"put", "k", "v", "--if-absent", "--if-match", "x"}, "mutually exclusive"},
		"partition":                     {[]string{"recover", "partition", "x"}, "partition"},
		"a partition to list":           {[]string{"partitions", "--partition", "x"}, "partition"},
		"unsafe recovery of what":       {[]string{"recover", "partition", "--allow-data-loss"}, "--all"},
		"a file that is not there":      {append(node, "--config", filepath.Join(dir, "absent")), "absent"},
		"locate without a key":          {[]string{"locate"}, "key"},
		"a wrong duration":              {[]string{"get", "k", "--timeout", "soon"}, "timeout"},
		"a duration without a unit":     {[]string{"put", "k", "v", "--ttl", "10"}, "such as 500ms, 30s"},
		"a coordinator without members": {coordinator, "initial-cluster"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			code, out, errOut := execute(t, "", c.args...)
			if code != exitUsage {
				t.Errorf("got exit code %d, want %d: %s", code, exitUsage, errOut)
			}
			if !strings.Contains(errOut, c.want) {
				t.Errorf("got %q, want %q in it", errOut, c.want)
			}
			if out != "" {
				t.Errorf("got the output %q, want none", out)
			}
		})
	}
}

func TestMistakesShowTheWayOn(t *testing.T) {
	t.Parallel()
	const seeCommands = "\nFor the commands, run: holdfast --help\n"
	const seeGet = "\nFor its usage, run: holdfast get --help\n"
	for args, wantEnd := range map[string]string{
		"nonsense":               "nonsense" + seeCommands,
		"--server host get k":    "follow its name" + seeCommands,
		"help nonsense":          "nonsense" + seeCommands,
		"del k":                  "holdfast: unknown command del; use holdfast delete" + seeCommands,
		"backup":                 "run: holdfast backup --help\n",
		"backup nonsense":        "run: holdfast backup --help\n",
		"get":                    seeGet,
		"get k --endpoints host": "--endpoints" + seeGet,
		"get --prefix flags/":    "holdfast list --prefix PREFIX --values" + seeGet,
	} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			code, _, errOut := execute(t, "", strings.Fields(args)...)
			if code != exitUsage {
				t.Errorf("got exit code %d, want %d", code, exitUsage)
			}
			if !strings.HasSuffix(errOut, wantEnd) {
				t.Errorf("got %q, want it to end with %q", errOut, wantEnd)
			}
		})
	}
}

func TestNoArgumentsPrintTheHelp(t *testing.T) {
	t.Parallel()
	_, want, _ := execute(t, "", "--help")

	code, out, _ := execute(t, "")
	if code != exitOK {
		t.Errorf("got exit code %d, want 0", code)
	}
	if out != want {
		t.Errorf("got %q, want the help", out)
	}
}

func TestHelpAndVersion(t *testing.T) {
	t.Parallel()
	if code, out, _ := execute(t, "", "--help"); code != 0 || !strings.Contains(out, "recover") {
		t.Errorf("got exit code %d: %s", code, out)
	}

	code, out, _ := execute(t, "", "node", "--help")
	if code != 0 {
		t.Errorf("node --help: got exit code %d, want 0", code)
	}
	for _, want := range []string{"HOLDFAST_DATA_DIR", "--coordinators"} {
		if !strings.Contains(out, want) {
			t.Errorf("node --help: got %q, want %q in it", out, want)
		}
	}

	_, asFlag, _ := execute(t, "", "node", "--help")
	if code, out, _ := execute(t, "", "help", "node"); code != 0 || out != asFlag {
		t.Errorf("got exit code %d: %s", code, out)
	}

	_, asCommand, _ := execute(t, "", "version")
	code, out, _ = execute(t, "", "--version")
	if code != 0 {
		t.Errorf("--version: got exit code %d, want 0", code)
	}
	if out != asCommand {
		t.Errorf("--version: got %q, want %q as from the command", out, asCommand)
	}
	if want := "holdfast "; !strings.HasPrefix(out, want) {
		t.Errorf("--version: got %q, want it to begin with %q", out, want)
	}

	if code, out, _ := execute(t, "", "version", "--json"); code != 0 || !json.Valid([]byte(out)) {
		t.Errorf("got exit code %d: %s", code, out)
	}
}
