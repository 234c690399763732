package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/importer"
	"github.com/holdfast-io/holdfast/dataplane/importer/redissource"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

const exportFailed = `{"error":"the export is incomplete"}`

func TestImportPrintsCountsAsJSON(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := memnet.NewHTTPServer(&batchNode{written: map[string]int{}})
		defer server.Close()

		const want = `{"end":true,"imported_keys":1,"expired_keys":0,"failed_keys":0}` + "\n"
		code, out, errOut := execute(t, `{"key":"a","value":""}`+"\n"+exportEnd, "import", "--json", "--server", server.URL)
		if code != exitOK || out != want {
			t.Errorf("got exit code %d and %q, want %q: %s", code, out, want, errOut)
		}
		if code, _, errOut := execute(t, out, "import", "--server", server.URL); code != exitOK {
			t.Errorf("importing the output: got exit code %d, want 0: %s", code, errOut)
		}
	})
}

// The lines that failed are an export again.
func TestImportPrintsFailedLines(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const bad = `{"key":"without a value"}` + "\n"
		for in, want := range map[string]string{bad + exportEnd + "\n": bad + exportEnd + "\n", bad: bad + exportFailed + "\n"} {
			var out bytes.Buffer
			code := runInMemory(t.Context(), []string{"import", "--server", "http://127.0.0.1:1"}, strings.NewReader(in), &out, io.Discard)
			if code != exitUsage || out.String() != want {
				t.Errorf("import %q: got exit code %d and %q, want %d and %q", in, code, out.String(), exitUsage, want)
			}
		}
	})
}

// batchNode is a node that responds to batches. Some keys fail.
type batchNode struct {
	mu      sync.Mutex
	written map[string]int // how often each key was written
}

func (n *batchNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	n.mu.Lock()
	defer n.mu.Unlock()
	var request struct {
		Operations []struct {
			Key []byte `json:"key_base64"`
		} `json:"operations"`
	}
	w.Header().Set("Holdfast-Node", "n1")
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil || r.URL.Path != "/v1/batch" {
		w.WriteHeader(http.StatusNotFound)
		return
	}

	var results []string
	for _, o := range request.Operations {
		if string(o.Key) == "invalid" {
			w.WriteHeader(http.StatusBadRequest)
			io.WriteString(w, `{"code":"bad-operation"}`)
			return
		}
	}

	for _, o := range request.Operations {
		n.written[string(o.Key)]++
		switch {
		case string(o.Key) == "too large":
			results = append(results, `{"status":413,"code":"value-too-large"}`)
		case string(o.Key) == "lost once" && n.written["lost once"] == 1, string(o.Key) == "always lost":
			results = append(results, `{"status":504,"code":"outcome-unknown"}`)
		default:
			results = append(results, `{"status":200,"etag":"\"0000002a-7\""}`)
		}
	}
	fmt.Fprintf(w, `{"results":[%s]}`, strings.Join(results, ","))
}

// An import never says that all went well when a key has failed. It retries only what has failed.
func TestImportRetriesOnlyFailedKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		node := &batchNode{written: map[string]int{}}
		server := memnet.NewHTTPServer(node)
		t.Cleanup(server.Close)

		line := func(key string) string { return fmt.Sprintf(`{"key":%q,"value":"v"}`, key) }
		const keys = 1000
		var lines []string
		for i := range keys {
			lines = append(lines, line(fmt.Sprint(i)))
		}
		for at, key := range map[int]string{3: "invalid", 300: "too large", 600: "lost once", 900: "always lost"} {
			lines = slices.Insert(lines, at, line(key))
		}
		lines = append(lines, `{"key":"a\ud800","value":"not Unicode"}`,
			`{"key":"a","KEY":"b","value":""}`, `{"key":"a","value":"","expires_in":60}`, exportEnd)

		code, out, errOut := execute(t, strings.Join(lines, "\n"), "import", "--server", server.URL)
		want := append([]string{line("invalid"), line("too large"), line("always lost")}, lines[len(lines)-4:]...)
		printed := strings.Split(strings.TrimSpace(out), "\n")
		if printed[len(printed)-1] != exportEnd {
			t.Errorf("the last line is %s, want %s", printed[len(printed)-1], exportEnd)
		}
		slices.Sort(want)
		slices.Sort(printed)
		if !slices.Equal(printed, want) {
			t.Errorf("got the lines %q, want %q", printed, want)
		}

		if code != exitUsage {
			t.Errorf("got exit code %d, want %d: %s", code, exitUsage, errOut)
		}
		for _, want := range []string{"1001 keys imported", "6 lines failed; correct any that are invalid"} {
			if !strings.Contains(errOut, want) {
				t.Errorf("got %q, want %q in it", errOut, want)
			}
		}

		for key, times := range node.written {
			if want := map[string]int{"lost once": 2, "always lost": importer.Attempts}[key]; times != max(want, 1) {
				t.Errorf("%s was written %d times, want %d", key, times, max(want, 1))
			}
		}
		if len(node.written) != keys+3 {
			t.Errorf("%d keys were written, want %d", len(node.written), keys+3)
		}
	})
}

func TestImportNamesLineAndField(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		line, want string
		code       int
	}{
		{`{"key":"b","value":{"percent":20}}`, `field "value": want a string`, exitUsage},
		{`{"key":7,"value":""}`, `field "key": want a string`, exitUsage},
		{`{"key":"b","value_base64":"?"}`, `field "value_base64": want a string in base64`, exitUsage},
		{`{"key":"b","value":"","expires_at":"tomorrow"}`, `field "expires_at": want a valid time`, exitUsage},
		{`{"key":"b","value":"","expires_at":"2001-01-09 12:00:00"}`, `field "expires_at": want a valid time with its zone`, exitUsage},
		{`{"key":"b","value":"","expires_at":"2011-01-09 12:00:00+01:00"}`, `field "expires_at": the expiry is more than ten years away`, exitUsage},
		{`{"key":"b","value":"","expires_at":"9999-12-31T23:59:59Z"}`, `field "expires_at": the expiry is more than ten years away`, exitUsage},
		{`{"key":"b","value":"","ttl":"30m"}`, `unknown field "ttl": want key, value, expires_at`, exitUsage},
		{`{"key":"b"}`, `field "value" is missing`, exitUsage},
		{`[{"key":"b","value":""}]`, "want one JSON object on each line", exitUsage},
		{`{"key":"b",}`, "invalid JSON at byte 11", exitUsage},
		{`{"key":"invalid","value":""}`, "", exitUsage},
		{`{"key":"too large","value":""}`, "", exitUsage},
		{`{"key":"always lost","value":""}`, "", exitNotApplied},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := memnet.NewHTTPServer(&batchNode{written: map[string]int{}})
			defer server.Close()

			input := `{"key":"a","value":""}` + "\n\n" + test.line + "\n" + exportEnd
			code, _, errOut := execute(t, input, "import", "--server", server.URL)
			if want := "line 3: " + test.want; code != test.code || !strings.Contains(errOut, want) || strings.Contains(errOut, "Go ") {
				t.Errorf("%s: got exit code %d and %q, want %d and %q", test.line, code, errOut, test.code, want)
			}
		})
	}
}

func TestImportStopsAtEndlessLine(t *testing.T) {
	t.Parallel()
	code, out, errOut := execute(t, "", "import", "/dev/zero")
	if code != exitUsage || out != "" || !strings.Contains(errOut, "line 1 is too long: want at most 64 MiB") {
		t.Errorf("got exit code %d, %d bytes of output and %q", code, len(out), errOut)
	}

	const escapedByte, otherFields = int64(len(`\u0000`)), 1 << 20
	if longest := (dataplane.Limits{}).WithDefaults().MaxValueBytes*escapedByte + otherFields; longest > maxExportLineBytes {
		t.Errorf("a valid line can have %d bytes, which exceeds the limit", longest)
	}
}

func FuzzParseExportLine(f *testing.F) {
	f.Add(`{"key":"a","value_base64":"Yg==","expires_at":"2026-03-01T14:03:00Z"}`)
	f.Add(`{"\u001b":[1],"\u001b":2}`)
	f.Fuzz(func(t *testing.T, text string) {
		line, trailer, err := parseExportLine(text)
		if err != nil && strings.ContainsFunc(err.Error(), unicode.IsControl) {
			t.Errorf("%q: got the error %q, want no control character in it", text, err)
		}
		if err != nil || trailer != nil {
			return
		}

		record, err := line.record(func(local time.Time) (time.Time, error) { return local, nil })
		if err != nil || record.Key == "" {
			t.Errorf("%q: got the key %q and the error %v, want a key", text, record.Key, err)
		}
	})
}

func TestTxnCommand(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, test := range []struct {
			status int
			body   string
			code   int
		}{
			{200, `{"succeeded":true,"results":[]}`, exitOK}, {200, `{"succeeded":false,"failed_check":0,"results":[]}`, exitPrecondition},
			{422, `{"code":"not-an-integer"}`, exitUsage}, {400, `{"code":"bad-body"}`, exitUsage},
		} {
			url := newFakeNode(t, map[string]string{"POST /v1/txn": test.body}, test.status)
			code, out, errOut := execute(t, `{"then":[]}`, "txn", "-", "--server", url)
			if code != test.code || (test.status == 200) != (out == test.body) {
				t.Errorf("%s: got exit code %d, output %q and %q, want code %d", test.body, code, out, errOut, test.code)
			}
		}

		if code, _, errOut := execute(t, "", "txn", "/no/such/file"); code != exitUsage {
			t.Errorf("missing file: got exit code %d and %s, want %d", code, errOut, exitUsage)
		}
	})
}

// A value expires after an import when it would have expired without one.
func TestImportKeepsTimeOfExpiry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		source := newFakeNode(t, map[string]string{
			"GET /v1/kv": `{"items":[{"key":"ended","value":"v","expires_in":6},{"key":"later","value":"v","expires_in":60}]}`,
		}, http.StatusOK)
		_, export, _ := execute(t, "", "export", "--snapshot=false", "--server", source)
		<-time.After(8 * time.Second)

		var batch []byte
		target := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/cluster" {
				writeClusterTime(w, time.Now())
				return
			}

			batch, _ = io.ReadAll(r.Body)
			w.Header().Set("Holdfast-Node", "n1")
			io.WriteString(w, `{"results":[{"status":200,"etag":"\"0000002a-7\""}]}`)
		}))
		defer target.Close()

		code, _, errOut := execute(t, export, "import", "--server", target.URL)
		if code != exitOK {
			t.Errorf("import of %s: got exit code %d, want 0: %s", export, code, errOut)
		}
		const summary = "1 key imported.\n1 key has expired since the export. Expired lines were skipped"
		if !strings.Contains(errOut, summary) {
			t.Errorf("import of %s: got %q, want %q in it", export, errOut, summary)
		}
		if want := `"ttl":"52s"`; !strings.Contains(string(batch), want) {
			t.Errorf("import of %s: got the batch %s, want %s in it", export, batch, want)
		}
	})
}

// In a loop over standard input, an empty variable must not make the rest of the input the value.
func TestPutWithoutValueIsRejected(t *testing.T) {
	t.Parallel()
	if code, _, errOut := execute(t, "the next lines", "put", "key"); code != exitUsage || !strings.Contains(errOut, "the value is missing") {
		t.Errorf("got exit code %d and %q, want a usage error", code, errOut)
	}
}

func TestImportReadsAllOfItsInput(t *testing.T) {
	t.Parallel()
	const a, b = `{"key":"a","value":""}`, `{"key":"b","value":""}`
	for _, test := range []struct {
		lines      []string
		keys, code int
	}{
		{[]string{a, exportEnd, b, exportEnd}, 2, exitOK},
		{[]string{exportEnd, exportEnd, a, exportEnd, "", " "}, 1, exitOK},
		{[]string{a, `{"end": true}`, b, " {\t\"\\u0065nd\" : true }\r"}, 2, exitOK},
		{[]string{a, `{"key":"b","value":"","expires_at":"0001-01-01T00:00:00Z"}`, exportEnd}, 1, exitOK},
		{[]string{a, `{"end":true,"snapshot":true}`}, 1, exitOK}, // a streamed list
		{[]string{a, exportEnd, b}, 2, exitFailure},
		{[]string{a, exportFailed, b, exportEnd}, 2, exitFailure},
		{[]string{exportFailed, b, exportEnd}, 1, exitFailure},
		{[]string{a, `{"end":true,"error":"both"}`}, 1, exitUsage},
		{[]string{a, exportEnd, "garbage"}, 1, exitUsage},
		{[]string{a, exportEnd + b, exportEnd}, 1, exitUsage},
		{[]string{a, `{"end":false}`}, 1, exitUsage},
		{[]string{a, `{"end":false,"end":true}`}, 1, exitUsage},
		{[]string{`{"end":true,"key":"a","value":""}`}, 0, exitUsage},
		{[]string{`{"key":"a","key_base64":"Yg==","value":""}`, exportEnd}, 0, exitUsage},
		{[]string{`{"key":"a","value":"","value_base64":"Yg=="}`, exportEnd}, 0, exitUsage},
	} {
		synctest.Test(t, func(t *testing.T) {
			node := &batchNode{written: map[string]int{}}
			server := memnet.NewHTTPServer(node)
			defer server.Close()

			code, _, errOut := execute(t, strings.Join(test.lines, "\n"), "import", "--server", server.URL)
			if code != test.code || len(node.written) != test.keys {
				t.Errorf("%q: got exit code %d, %d keys and %q, want code %d and %d keys", test.lines, code, len(node.written), errOut, test.code, test.keys)
			}
		})
	}
}

// Only a file without its last line gets the advice to append one, which would not complete a failed export.
func TestImportSaysWhyInputIsIncomplete(t *testing.T) {
	t.Parallel()
	const a = `{"key":"a","value":""}` + "\n"
	for input, want := range map[string]string{
		a:                           "append this line to it: " + exportEnd + "\n",
		a + exportFailed + "\n" + a: "repeat that export; the keys that the file contains were imported\n",
	} {
		synctest.Test(t, func(t *testing.T) {
			server := memnet.NewHTTPServer(&batchNode{written: map[string]int{}})
			defer server.Close()

			code, _, errOut := execute(t, input, "import", "--server", server.URL)
			if code != exitFailure || !strings.HasSuffix(errOut, want) {
				t.Errorf("%q: got exit code %d and %q, want a failure that ends with %q", input, code, errOut, want)
			}
		})
	}
}

// The last line of a key wins, although the batch with an earlier one is slow.
func TestImportKeepsOrderOfOneKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		node := &batchNode{written: map[string]int{}}
		applied := make(chan string, 2)
		server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			if bytes.Contains(body, []byte("text/old")) {
				<-time.After(time.Second)
				applied <- "old"
			} else if bytes.Contains(body, []byte("text/new")) {
				applied <- "new"
			}
			r.Body = io.NopCloser(bytes.NewReader(body))
			node.ServeHTTP(w, r)
		}))
		defer server.Close()

		lines := []string{`{"key":"k","value":"","content_type":"text/old"}`}
		for i := range importer.BatchRecords {
			lines = append(lines, fmt.Sprintf(`{"key":"%d","value":""}`, i))
		}
		lines = append(lines, `{"key":"k","value":"","content_type":"text/new"}`, exportEnd)

		code, _, errOut := execute(t, strings.Join(lines, "\n"), "import", "--server", server.URL)
		if code != exitOK {
			t.Errorf("got exit code %d, want 0: %s", code, errOut)
		}
		if len(applied) != 2 {
			t.Fatalf("got %d writes of the key, want 2", len(applied))
		}
		if first := <-applied; first != "old" {
			t.Errorf("the %s value was written first, want the old one", first)
		}
	})
}

// A TTL counts from the write. So after a batch has waited for a failover, the import shortens the TTL.
func TestSlowBatchDoesNotExtendTTLs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		batches := make(chan string, 2)
		target := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/cluster" {
				writeClusterTime(w, time.Now())
				return
			}

			batch, _ := io.ReadAll(r.Body)
			if len(batches) == 0 {
				<-time.After(3 * time.Second)
			}
			batches <- string(batch)
			w.Header().Set("Holdfast-Node", "n1")
			io.WriteString(w, `{"results":[{"status":200,"etag":"\"0000002a-7\""}]}`)
		}))
		defer target.Close()

		line := fmt.Sprintf(`{"key":"k","value":"v","expires_at":%q}`, time.Now().Add(10*time.Second).Format(time.RFC3339))
		if code, _, errOut := execute(t, line+"\n"+exportEnd, "import", "--server", target.URL); code != exitOK || len(batches) != 2 {
			t.Fatalf("got exit code %d, %q and %d batches, want two", code, errOut, len(batches))
		}

		<-batches
		const want = `{"operations":[{"if_match":"\"0000002a-7\"","key_base64":"aw==","op":"touch","ttl":"7s"}]}`
		if got := <-batches; got != want {
			t.Errorf("got the second batch %s, want %s", got, want)
		}
	})
}

// No error quotes the URL of a source, because any part of a malformed one can be the password.
func TestImportRejectsWrongSourceWithoutQuotingIt(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"redis://:secret@host":                           "needs its flag",
		"--from redis://:secret@host file":               "leave one out",
		"--from redis://:secret/x@host":                  "percent-encoding",
		"--from redis://user:1/secret@host":              "percent-encoding",
		"--from redis://secret:1#x@host":                 "percent-encoding",
		"--from redis://:secret%zz@host":                 "percent-encoding",
		"--from redis://host?password=secret":            "without parameters",
		"--from redis://:secret@host/-1":                 "not valid",
		"--from http://:secret@host":                     "not valid",
		"--from redis://secret@host":                     "no password",
		"--from redis://:secret@host --from-ca ca.crt":   "rediss://",
		"--from rediss://:secret@host --from-ca /no/ca":  "read the CA",
		"--from rediss://:secret@host --from-cert a.crt": "--from-key",
		"--dry-run": "no effect without --from",
	} {
		code, _, errOut := execute(t, "", append([]string{"import"}, strings.Fields(args)...)...)
		if code != exitUsage {
			t.Errorf("%s: got exit code %d, want %d: %s", args, code, exitUsage, errOut)
		}
		if !strings.Contains(errOut, want) {
			t.Errorf("%s: got %q, want %q in it", args, errOut, want)
		}
		if strings.Contains(errOut, "secret") {
			t.Errorf("%s: got %q, want no secret in it", args, errOut)
		}
	}
}

func TestDryRunComparesClientsWithConnectionLimit(t *testing.T) {
	t.Parallel()
	const nodes = `{"nodes":[{"stats":{"max_connections":2048}},{},{"stats":{"max_connections":512}}]}`
	for _, test := range []struct {
		status  string // "" without a cluster
		clients int
		want    checkResult
		text    string
	}{
		{nodes, 512, resultOK, "Redis has 512 clients. A node accepts 512."},
		{nodes, 513, resultProblem, "--max-connections"},
		{`{"nodes":[{}]}`, 1, resultUnknown, "no node has responded"},
		{"", 1000, resultNote, "--max-connections"},
	} {
		var cluster *admin.Client
		if test.status != "" {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Holdfast-Coordinator", "c1")
				fmt.Fprint(w, test.status)
			}))
			t.Cleanup(server.Close)

			var err error
			if cluster, err = admin.New(admin.Config{Servers: []string{server.URL}}); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(cluster.Close)
		}

		got := checkConnections(t.Context(), &redissource.Usage{Clients: test.clients}, cluster)
		if got.Result != test.want || !strings.Contains(fmt.Sprint(got), test.text) {
			t.Errorf("%d clients: got %v, want %s with %q", test.clients, got, test.want, test.text)
		}
	}
}
