package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// witness is an ordinary application that has connected before a burst. It must keep its connections, its acknowledged
// writes must exist afterwards, and its rejected writes must not.
type witness struct {
	target *target
	redis  *redistest.Conn
	http   httpConn
	exists map[string]bool // the keys whose writes have a known outcome
	value  string

	puts       load.Latencies
	failedPuts []string // their statuses
}

// witnessValue is large enough to compete with the bursts for memory.
var witnessValue = strings.Repeat("w", 40<<10)

// newWitness connects to the node with this number.
func newWitness(ctx context.Context, t *target, number int, value string) (*witness, error) {
	w := &witness{target: t, exists: map[string]bool{}, value: value}
	return w, retry(ctx, func() (err error) {
		if w.redis, err = t.connectRedis(ctx, number); err != nil {
			return err
		}
		if w.http, err = t.connectHTTP(ctx, t.node(number).HTTP, number, false); err != nil {
			return errors.Join(err, w.redis.Close())
		}
		return nil
	})
}

func (w *witness) close() { _ = errors.Join(w.redis.Close(), w.http.Close()) }

// write writes new keys over both protocols until ctx is done.
func (w *witness) write(ctx context.Context) error {
	for {
		err := errors.Join(w.set("witness/"+rand.Text()), w.put(context.WithoutCancel(ctx), "witness/"+rand.Text()))
		if err != nil {
			return fmt.Errorf("an established client has lost its connection: %w", err)
		}
		if !wait.Sleep(ctx, 100*time.Millisecond) {
			return nil
		}
	}
}

func (w *witness) set(key string) error {
	reply, err := w.redis.Do("SET", key, w.value)
	if err == nil && reply.Code() != "OUTCOMEUNKNOWN" {
		w.exists[key] = reply.Code() == ""
	}
	return err
}

func (w *witness) put(ctx context.Context, key string) error {
	request := httpRequest{method: http.MethodPut, path: "/v1/kv/" + key, body: w.value}
	put := httpClient{httpConn: w.http, token: w.target.token, request: request}
	began := time.Now()
	status, err := put.send(ctx, false)
	w.puts.Record(time.Since(began))

	if status != "201" {
		w.failedPuts = append(w.failedPuts, status)
	}
	if err == nil && status != "504" {
		w.exists[key] = status == "201"
	}
	return err
}

// check compares the keys with the outcomes of their writes, and deletes them.
func (w *witness) check(ctx context.Context, mayBeDeleted bool) error {
	for key, want := range w.exists {
		var reply redistest.Reply
		err := retry(ctx, func() (err error) {
			reply, err = w.redis.Do("EXISTS", key)
			return cmp.Or(err, replyError(reply))
		})
		switch exists := reply.Int() == 1; {
		case err != nil:
			return err
		case exists && !want:
			return errors.New("a rejected write was applied: " + key)
		case !exists && want && !mayBeDeleted:
			return errors.New("an acknowledged write is lost: " + key)
		}
		if _, err := w.redis.Do("DEL", key); err != nil {
			return err
		}
	}
	return nil
}
