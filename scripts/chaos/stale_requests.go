package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// sendStaleRequests leaves writes in the sockets of a node that is paused for over 10 s: on a connection that
// the node has accepted, and on a new one. Their client gives up, and writes a newer value at another node.
// The node must close both connections without a response.
func (n *nemesis) sendStaleRequests(ctx context.Context, kind string) error {
	const key = "stale"
	paused := n.cluster.Nodes[0]
	other := n.cluster.Nodes[1]
	accepted, err := dialUntilAccepted(paused.HTTP)
	if err != nil {
		return err
	}
	defer accepted.Close()
	defer n.record(kind, "SIGSTOP "+paused.Name+" for 12 s, while writes wait in its sockets")()
	if err := paused.Pause(); err != nil {
		return err
	}
	wait.Sleep(ctx, time.Second) // the threads of a process stop one after another
	queued, err := net.Dial("tcp", paused.HTTP)
	if err != nil {
		return err
	}
	defer queued.Close()
	conns := map[string]net.Conn{"an accepted": accepted, "a new": queued}
	for _, conn := range conns {
		if _, err := fmt.Fprintf(conn, "PUT /v1/kv/%s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 5\r\n\r\nolder", key); err != nil {
			return err
		}
	}
	wait.Sleep(ctx, 11*time.Second)
	if err := errors.Join(n.mustPut(ctx, other, key, 0), paused.Resume()); err != nil {
		return err
	}
	for which, conn := range conns {
		_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
		if response, err := io.ReadAll(conn); len(response) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
			return violation("%s did not close %s connection without a response: got %.40q, %v", paused.Name, which, response, err)
		}
	}
	return nil
}

// dialUntilAccepted returns a connection on which the server has responded to a request.
func dialUntilAccepted(address string) (net.Conn, error) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	fmt.Fprint(conn, "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, response.Body.Close()
}
