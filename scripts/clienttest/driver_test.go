package clienttest

import (
	"bufio"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"testing"
	"time"
)

// A language is a client with its driver.
type language struct {
	name string
	// command returns the driver's command line. It skips the test if this machine cannot run the driver.
	command func(t *testing.T) []string
}

var languages = []language{
	{"go", func(*testing.T) []string { return os.Args[:1] }}, // TestMain runs the driver
	{"javascript", func(t *testing.T) []string {
		t.Helper()
		if _, err := exec.LookPath("node"); err != nil {
			t.Skip("needs node")
		}
		return []string{"node", "testdata/driver.mjs"}
	}},
	{"python", func(t *testing.T) []string {
		t.Helper()
		return python(t, oldestPython, "tests.driver", "blocking")
	}},
	{"python-asyncio", func(t *testing.T) []string {
		t.Helper()
		return python(t, newestPython, "tests.driver", "asyncio")
	}},
}

// forEachLanguage runs a scenario with each client.
func forEachLanguage(t *testing.T, scenario func(t *testing.T, l language)) {
	t.Helper()
	for _, l := range languages {
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			scenario(t, l)
		})
	}
}

// A driver finds its configuration in these environment variables.
const (
	nodesVariable     = "HOLDFAST_TEST_NODES"      // URLs, separated by commas
	timeoutVariable   = "HOLDFAST_TEST_TIMEOUT_MS" // how long the client retries one call
	caVariable        = "HOLDFAST_TEST_CA"         // if it is set, the file of the CA that the client trusts
	tokenFileVariable = "HOLDFAST_TEST_TOKEN_FILE" // if it is set, the file from which the client reads its token
)

// The errors that a driver reports.
const (
	preconditionFailed = "precondition-failed"
	notApplied         = "not-applied" // also the failure of a read
	outcomeUnknown     = "outcome-unknown"
	locked             = "locked"
	lockLost           = "lock-lost"
)

// A driver is a process with one client. It prints an empty response when it is ready. It then reads one request at a
// time from a line of its standard input, makes that call, and prints the response on a line. It adds no logic of its
// own, such as retries. go_driver_test.go defines the requests and their results.
type driver struct {
	t      *testing.T
	prefix string // it replaces "@" in requests and expected results, so that each test has its own keys
	stdin  io.Writer
	stdout *os.File
	lines  *bufio.Reader
}

type response struct {
	Result  any    `json:"result"`
	Error   string `json:"error,omitempty"`
	Code    string `json:"code,omitempty"`    // the node's error code
	Message string `json:"message,omitempty"` // the error as the application sees it
}

type config struct {
	nodes         []string
	timeout       time.Duration // default: 30 s
	ca, tokenFile string
	prefix        string // default: a new one
}

func (l language) start(t *testing.T, c config) *driver {
	t.Helper()
	args := l.command(t)
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Env = append(os.Environ(),
		nodesVariable+"="+strings.Join(c.nodes, ","),
		fmt.Sprintf("%s=%d", timeoutVariable, cmp.Or(c.timeout, 30*time.Second).Milliseconds()))
	if c.ca != "" {
		cmd.Env = append(cmd.Env, caVariable+"="+c.ca, "NODE_EXTRA_CA_CERTS="+c.ca) // Node.js reads it only at its start
	}
	if c.tokenFile != "" {
		cmd.Env = append(cmd.Env, tokenFileVariable+"="+c.tokenFile)
	}

	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, writer, err := os.Pipe()
	must(t, err)
	defer writer.Close()
	cmd.Stdout = writer
	cmd.Stderr = t.Output()
	must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Wait() // the test's context has killed the process
		stdout.Close()
	})

	d := &driver{t: t, prefix: cmp.Or(c.prefix, rand.Text()+"/"), stdin: stdin, stdout: stdout, lines: bufio.NewReader(stdout)}
	d.receive()
	return d
}

// send begins a call. fields are the members of a JSON object, as a format for the arguments.
func (d *driver) send(op, fields string, args ...any) {
	d.t.Helper()
	request := map[string]any{}
	d.decode("{"+fmt.Sprintf(fields, args...)+"}", &request)
	request["op"] = op
	must(d.t, json.NewEncoder(d.stdin).Encode(request))
}

func (d *driver) receive() (r response) {
	d.t.Helper()
	must(d.t, d.stdout.SetReadDeadline(time.Now().Add(stepTimeout)))
	line, err := d.lines.ReadBytes('\n')
	if err != nil {
		d.t.Fatalf("the driver has not responded: %v", err)
	}
	must(d.t, json.Unmarshal(line, &r))
	return r
}

func (d *driver) decode(text string, into any) {
	d.t.Helper()
	if err := json.Unmarshal([]byte(strings.ReplaceAll(text, "@", d.prefix)), into); err != nil {
		d.t.Fatalf("%s: %v", text, err)
	}
}

// call makes a call, and returns its outcome for the test to check.
func (d *driver) call(op, fields string, args ...any) outcome {
	d.t.Helper()
	d.send(op, fields, args...)
	return d.finish(op + " " + fmt.Sprintf(fields, args...))
}

// finish returns the outcome of the call that send has begun.
func (d *driver) finish(what string) outcome {
	d.t.Helper()
	return outcome{response: d.receive(), driver: d, what: what}
}

// An outcome is a response with methods that fail the test unless it is as expected.
type outcome struct {
	response
	driver *driver
	what   string
}

func (o outcome) succeeds() any {
	o.driver.t.Helper()
	if o.Error != "" {
		o.driver.t.Fatalf("%s: got %s (%s), want success", o.what, o.Error, o.Message)
	}
	return o.Result
}

// text returns a result that must be a string, such as an ETag.
func (o outcome) text() string {
	o.driver.t.Helper()
	text, _ := o.succeeds().(string)
	if text == "" {
		o.driver.t.Fatalf("%s: got %v, want a string", o.what, o.Result)
	}
	return text
}

// returns compares the result with JSON, which is a format for the arguments.
func (o outcome) returns(format string, args ...any) {
	o.driver.t.Helper()
	var want any
	o.driver.decode(fmt.Sprintf(format, args...), &want)
	if got := o.succeeds(); !reflect.DeepEqual(got, want) {
		o.driver.t.Fatalf("%s: got %v, want %v", o.what, got, want)
	}
}

// hasValue checks the value in the result of a get or a wait.
func (o outcome) hasValue(want string) {
	o.driver.t.Helper()
	if got, _ := o.succeeds().(map[string]any); got["value"] != want {
		o.driver.t.Fatalf("%s: got %v, want the value %q", o.what, o.Result, want)
	}
}

func (o outcome) fails(want string) outcome {
	o.driver.t.Helper()
	if o.Error != want {
		o.driver.t.Fatalf("%s: got %+v, want the error %s", o.what, o.response, want)
	}
	return o
}

// mentions checks that the error tells the user its cause.
func (o outcome) mentions(cause string) {
	o.driver.t.Helper()
	if !strings.Contains(strings.ToLower(o.Message), cause) {
		o.driver.t.Fatalf("%s: got the message %q, want one with %q", o.what, o.Message, cause)
	}
}

// startWatch begins the driver's watch of its prefix, which must be empty, and waits until the watch is synced.
func (d *driver) startWatch() {
	d.t.Helper()
	d.call("watch", `"prefix":"@"`).succeeds()
	for {
		if event, _ := d.call("next_event", "").succeeds().(map[string]any); event["type"] == "synced" {
			return
		}
	}
}

// wantEvent checks the next event of the driver's watch.
func (d *driver) wantEvent(kind, key, value string) {
	d.t.Helper()
	event, _ := d.call("next_event", "").succeeds().(map[string]any)
	gotValue, _ := event["value"].(string)
	if event["type"] != kind || event["key"] != d.prefix+key || gotValue != value {
		d.t.Fatalf("got the event %v, want %s of %s with the value %q", event, kind, key, value)
	}
}
