package redis

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

func bulk(text string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(text), text) }

func encodeGet(key string) string { return "*2\r\n" + bulk("GET") + bulk(key) }

// wantBytes sends commands, and checks the encoding of the next replies.
func wantBytes(t *testing.T, c net.Conn, commands, want string) {
	t.Helper()
	_, err := io.WriteString(c, commands)
	noError(t, err)
	got := make([]byte, len(want))
	if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
		t.Fatalf("%.100q: got %.100q, %v, want %.100q", commands, got, err, want)
	}
}

func TestGetAtOnceKeepsOrder(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dialRaw(StandalonePort)
		get := encodeGet("local")
		wantBytes(t, c, get+"SET local 1\n"+get, "$-1\r\n+OK\r\n"+bulk("1"))
		wantBytes(t, c, "MULTI\n", "+OK\r\n")
		wantBytes(t, c, get, "+QUEUED\r\n")
		wantBytes(t, c, strings.Repeat(" ", len(get))+"EXEC\n", "*1\r\n"+bulk("1"))

		// The incomplete command moves to the place of the first key in the read buffer, before that key is sent.
		n.put("remote", []byte("2"))
		wantBytes(t, c, encodeGet("remote")+get+strings.Repeat(" ", 100), bulk("2")+bulk("1"))
	})
}

func TestGetAtOnceRepeatsNoRead(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dialRaw(StandalonePort)
		for _, test := range []struct {
			key   string
			size  int
			reads int64
		}{{"local", minShare, 1}, {"local", minShare + 1, 2}, {"local", maxShare, 1}, {"local", maxShare + 1, 2}, {"remote", 1, 1}} {
			data := strings.Repeat("v", test.size)
			n.put(test.key, []byte(data))
			wantBytes(t, c, encodeGet(test.key), bulk(data))
			if got := n.localReads.Swap(0); got != test.reads {
				t.Errorf("%+v: got %d reads", test, got)
			}
		}
	})
}

// The metrics count every read of a replica, so a repeated read would appear twice.
func TestGetOfCollectionRepeatsNoLaterRead(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		c := n.dialRaw(StandalonePort)
		n.put("local", []byte("1"))
		wantBytes(t, c, "SADD localSet a\n", ":1\r\n")
		n.localReads.Store(0)

		gets := encodeGet("localSet") + encodeGet("local") + encodeGet("local")
		wantBytes(t, c, gets, "-"+string(errWrongType)+"\r\n"+bulk("1")+bulk("1"))

		if got := n.localReads.Load(); got != 3 {
			t.Errorf("got %d reads for 3 GETs, want 3", got)
		}
	})
}

func TestGetsShareBatches(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		const count = 2*replica.MaxBatchReads + 2
		n.put("local", []byte("1"))
		wantBytes(t, n.dialRaw(StandalonePort), strings.Repeat(encodeGet("local"), count), strings.Repeat(bulk("1"), count))
		if got := n.readBatches.Load(); got != 3 {
			t.Errorf("got %d batches, want 3", got)
		}

		long := "local" + strings.Repeat("k", maxBatchedKey)
		n.put(long, []byte("1"))
		wantBytes(t, n.dialRaw(StandalonePort), strings.Repeat(encodeGet(long), 4)+"PING\n", strings.Repeat(bulk("1"), 4))
		if got := n.readBatches.Load(); got != 3+4 {
			t.Errorf("got %d batches in all, want another for each of 4 long keys", got)
		}
	})
}

// Whatever interrupts a batch, each GET has its reply in its own place.
func TestBatchOfGetsKeepsOrder(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		large := strings.Repeat("v", minShare+1)
		for key, data := range map[string]string{"local1": "1", "local2": "2", "remote": "3", "localLarge": large} {
			n.put(key, []byte(data))
		}
		wantBytes(t, n.dialRaw(StandalonePort), "SADD localSet a\n", ":1\r\n")
		errorOf := func(key string) string {
			c := n.dialRaw(StandalonePort)
			wantBytes(t, c, encodeGet(key), "-")
			line, err := bufio.NewReader(c).ReadString('\n')
			noError(t, err)
			return "-" + line
		}

		gets := encodeGet("local1") + encodeGet("local2")
		replies := bulk("1") + bulk("2")
		tooLong := strings.Repeat("k", request.MaxKeySize+1)
		for command, reply := range map[string]string{
			"PING\n":                "+PONG\r\n",
			"GET local1\n":          bulk("1"),
			encodeGet("remote"):     bulk("3"),
			encodeGet("localLarge"): bulk(large),
			encodeGet("localSet"):   errorOf("localSet"),
			encodeGet(tooLong):      errorOf(tooLong),
		} {
			wantBytes(t, n.dialRaw(StandalonePort), gets+command+gets, replies+reply+replies)
		}
		wantBytes(t, n.dialRaw(StandalonePort), gets+"*2\r\n$3\r\nGE", replies)
	})
}

// dialTCP starts a server with a real socket, because only that gets inline writes.
func dialTCP(t testing.TB) (*fakeCluster, net.Conn) {
	f := &fakeCluster{began: time.Now(), values: map[string]value{}}
	f.partitionMap.Store(fakeMap(1, "n1", "n1", "n2", "n3"))
	requests, err := request.New(request.Options{Backend: stoppedClock{f}})
	noError(t, err)
	t.Cleanup(requests.Close)
	s := NewServer(Options{Requests: requests})
	t.Cleanup(s.Close)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	noError(t, err)
	go s.Serve(l, StandalonePort)
	c, err := net.Dial("tcp", l.Addr().String())
	noError(t, err)
	t.Cleanup(func() { c.Close() })
	return f, c
}

// stoppedClock keeps a busy machine from looking like a pause of the process.
type stoppedClock struct{ *fakeCluster }

func (stoppedClock) Now() replica.Time { return 1 }

// The client reads nothing until the server has run all commands, so the socket takes only a part of the replies.
func TestFullSocketKeepsRepliesInOrder(t *testing.T) {
	t.Parallel()
	f, c := dialTCP(t)
	var commands, want strings.Builder
	for i := range 600 {
		key := fmt.Sprint("local", i)
		data := strings.Repeat(key, 1250)
		f.put(key, []byte(data))
		commands.WriteString(encodeGet(key))
		want.WriteString(bulk(data))
	}

	hasRunAll := make(chan struct{})
	f.locked(func() {
		f.before = func(op *replica.Operation) {
			if string(op.Key) == "local599" {
				close(hasRunAll)
			}
		}
	})

	wantBytes(t, c, commands.String(), "")
	<-hasRunAll
	wantBytes(t, c, "PING\n", want.String()+"+PONG\r\n")
}

func TestGetAllocatesNothing(t *testing.T) { // AllocsPerRun does not allow t.Parallel
	f, c := dialTCP(t)
	f.put("local", []byte("value"))
	command := []byte(encodeGet("local"))
	reply := []byte(bulk("value"))
	// The average is rounded down. It hides the samples of hot keys, which become rare.
	got := testing.AllocsPerRun(2000, func() {
		c.Write(command)
		_, err := io.ReadFull(c, reply)
		noError(t, err)
	})
	if got != 0 || string(reply) != bulk("value") {
		t.Errorf("got %v allocations for %q, want 0", got, reply)
	}
}
