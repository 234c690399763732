package load

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/internal/wait"
)

// connection sends one request after another to a target. One goroutine uses a connection.
type connection struct {
	*run
	Conn
}

// loop sends requests until ctx ends or the count is reached. With a rate, the latency of
// a request counts from the time at which the request was due.
func (c *connection) loop(ctx context.Context) {
	for ctx.Err() == nil {
		number := int(c.issued.Add(1)) - 1
		if c.Count > 0 && number >= c.Count {
			return
		}
		due := time.Now()
		if c.Rate > 0 {
			due = c.start.Add(time.Duration(float64(number) / c.Rate * float64(time.Second)))
			if early := time.Until(due); early > 0 && !wait.Sleep(ctx, early) {
				return
			}
		}
		key := number % c.Keys
		if !c.InOrder {
			key = rand.IntN(c.Keys)
		}
		if c.Reconnect {
			c.Close()
		}
		read := rand.Float64() < c.Reads
		found, err := c.send(c.KeyPrefix+strconv.Itoa(c.FirstKey+key), read)
		c.record(read, found, err, time.Since(due))
		if err != nil && c.conn == nil {
			wait.Sleep(ctx, 50*time.Millisecond) // the server may be down
		}
	}
}

// send sends a request. found reports whether a read returned a value.
func (c *connection) send(key string, read bool) (found bool, err error) {
	request := Request{Method: http.MethodPut, Path: "/v1/kv/" + key, Body: c.value}
	switch {
	case c.Etcd:
		entry := map[string][]byte{"key": []byte(key), "value": c.value}
		request.Method, request.Path = http.MethodPost, "/v3/kv/put"
		if read {
			request.Path = "/v3/kv/range" // etcd's reads are linearizable by default
			delete(entry, "value")
		}
		request.Body, _ = json.Marshal(entry) // etcd wants base64, which byte slices become
	case read:
		request.Method, request.Body = http.MethodGet, nil
	}
	body, err := c.Do(&request)
	var status *StatusError
	if read && errors.As(err, &status) && status.Status == http.StatusNotFound {
		return false, nil
	}
	return err == nil && (!c.Etcd || bytes.Contains(body, []byte(`"kvs"`))), err
}

func (c *connection) record(read, found bool, err error, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err != nil:
		c.result.Errors[reason(err)]++
	case read:
		if !found {
			c.result.Misses++
		}
		c.result.Gets.Record(took)
	default:
		c.result.Puts.Record(took)
	}
}

// reason shortens an error, so that equal ones are counted together.
func reason(err error) string {
	text := err.Error()
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "timeout"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "connection closed"
	}
	return strings.TrimSpace(text[strings.LastIndex(text, ": ")+1:])
}
