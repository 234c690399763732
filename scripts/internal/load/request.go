package load

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// request sends the request with a number, and records the result. The latency counts from the time at which
// the request was due.
func (r *run) request(ctx context.Context, conn *Conn, number int, due time.Time) {
	key := number % r.Keys
	if !r.InOrder {
		key = rand.IntN(r.Keys)
	}
	read := rand.Float64() < r.Reads
	found, err := r.send(conn, r.KeyPrefix+strconv.Itoa(r.FirstKey+key), read)
	r.record(read, found, err, time.Since(due))
	if err != nil && conn.conn == nil {
		wait.Sleep(ctx, failurePause)
	}
}

// send sends a request. found reports whether a read returned a value.
func (r *run) send(conn *Conn, key string, read bool) (found bool, err error) {
	request := Request{Method: http.MethodPut, Path: "/v1/kv/" + key, Body: r.value}
	if read {
		request.Method = http.MethodGet
		request.Body = nil
	}
	_, err = conn.Do(&request)
	var status *StatusError
	if read && errors.As(err, &status) && status.Status == http.StatusNotFound {
		return false, nil
	}
	return err == nil, err
}

func (r *run) record(read, found bool, err error, took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err != nil:
		r.result.Errors[reason(err)]++
	case read:
		if !found {
			r.result.Misses++
		}
		r.result.Gets.Record(took)
	default:
		r.result.Puts.Record(took)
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
