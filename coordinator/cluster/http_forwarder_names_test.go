package cluster_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// respondWithLoopback responds to one DNS query over TCP. Every name has the address 127.0.0.1.
func respondWithLoopback(conn net.Conn) {
	defer conn.Close()
	var size uint16
	_ = binary.Read(conn, binary.BigEndian, &size)
	query := make([]byte, size)
	if _, err := io.ReadFull(conn, query); err != nil || size == 0 {
		return
	}
	const headerSize = 12
	end := headerSize + bytes.IndexByte(query[headerSize:], 0) + 5 // the name, its type and its class
	response := query[:end]
	copy(response[2:], "\x81\x80\x00\x01\x00\x00\x00\x00\x00\x00") // a response with one question
	if isIPv4 := response[end-3] == 1; isIPv4 {
		response[7] = 1
		response = append(response, "\xc0\x0c\x00\x01\x00\x01\x00\x00\x00\x00\x00\x04\x7f\x00\x00\x01"...)
	}
	_, _ = conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(response))), response...))
}

// The test is not parallel, because it replaces the DNS server of the process.
func TestHTTPForwarderOutlivesDNSServer(t *testing.T) {
	var isDown atomic.Bool
	names := net.DefaultResolver
	t.Cleanup(func() {
		names.PreferGo = false
		names.Dial = nil
	})
	names.PreferGo = true
	names.Dial = func(context.Context, string, string) (net.Conn, error) {
		if isDown.Load() {
			return nil, errors.New("the DNS server is down")
		}
		near, far := net.Pipe()
		go respondWithLoopback(far)
		return near, nil
	}

	primary := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(cluster.ReceiverHeader, r.Header.Get(cluster.ReceiverHeader))
		w.Header().Set("Connection", "close") // each request dials
	}))
	t.Cleanup(primary.Close)

	g := coordinatortest.New(t, 1)
	g.Settings = partition.Settings{Partitions: 2, ReplicationFactor: 1, ExpectNodes: 2}
	g.Start()
	second := config(g, 2)
	second.Services = map[string]string{"kv": strings.Replace(primary.URL, "127.0.0.1", "n2.test.", 1)}
	n1 := join(t, config(g, 1))
	n2 := join(t, second)
	waitPlaced(t, n1, n2)

	key := "key"
	for i := 0; n1.Map().Partitions[partition.OfString(key, 2)].Primary != "n2"; i++ {
		key = fmt.Sprint("key", i)
	}
	forwarder := cluster.HTTPForwarder{Client: n1, Service: "kv", Key: func(*http.Request) string { return key }}

	g.Stop(g.IDs...) // the primaries stay
	for _, down := range []bool{false, true} {
		isDown.Store(down)
		w := httptest.NewRecorder()
		forwarder.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", http.NoBody))
		if w.Code != http.StatusOK {
			t.Errorf("DNS server down %t: got %d %s, want 200", down, w.Code, w.Body)
		}
	}
}
