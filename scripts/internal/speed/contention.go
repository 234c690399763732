package speed

import (
	"context"
	cryptorand "crypto/rand"
	"fmt"
	"math/rand/v2"
	"net/http"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// counterKind says which counter a transaction increments.
type counterKind int

const (
	noCounter     counterKind = iota
	ownCounter                // each key has a counter
	sharedCounter             // all keys have the same counter
)

// of returns the counter of a key.
func (k counterKind) of(key string) string {
	if k == sharedCounter {
		return "counter"
	}
	return "counter-" + key
}

// multiKind says which commands a MULTI has.
type multiKind int

const (
	noMulti multiKind = iota
	withIncrement
	withHash
	withScript
	withManyKeys // 50 of 2,000 keys, as a cache sets them; 72 % of all pairs of such transactions have a common key
)

// commands returns the commands between MULTI and EXEC. The first one replies OK.
func (k multiKind) commands(key, value, counter string) (all [][]string) {
	switch k {
	case withIncrement:
		return [][]string{{"SET", key, value}, {"INCR", counter}}
	case withHash:
		return [][]string{{"SET", key, value}, {"HINCRBY", "hash-" + counter, "field", "1"}}
	case withScript:
		return [][]string{{"EVAL", "redis.call('INCR', KEYS[2]) return redis.call('SET', KEYS[1], ARGV[1])", "2", key, counter, value}}
	default:
		for _, n := range rand.Perm(2000)[:50] {
			all = append(all, []string{"SET", fmt.Sprint("cached-", n), value})
		}
		return all
	}
}

// multiCall returns a call that sends the workload's MULTI.
func (w Workload) multiCall(conn *redistest.Conn, next func() string, value string) load.Call {
	return func(context.Context, int) (err error) {
		key := next()
		commands := w.multi.commands(key, value, w.counter.of(key))
		conn.Send("MULTI")
		for _, command := range commands {
			conn.Send(command...)
		}
		conn.Send("EXEC")
		if err := conn.Flush(); err != nil {
			return err
		}
		var last redistest.Reply
		for range len(commands) + 2 {
			if last, err = conn.Receive(); err != nil {
				return err
			}
		}
		if len(last.Items) != len(commands) || last.Items[0].Text != "OK" || last.Items[len(commands)-1].Code() != "" {
			return fmt.Errorf("EXEC returned %s", last)
		}
		return nil
	}
}

// counterCall returns a call that sets a key and increments a counter with /v1/txn.
func (w Workload) counterCall(conn *load.Conn, next func() string, value []byte) load.Call {
	return func(context.Context, int) error {
		key := next()
		r := load.Request{Method: http.MethodPost, Path: "/v1/txn", Header: "Content-Type: application/json\r\n"}
		r.Body = fmt.Appendf(nil, `{"then":[{"op":"put","key":%q,"value":%q},{"op":"increment","key":%q,"delta":1}]}`, key, value, w.counter.of(key))
		if w.isKeyed {
			r.Header += "idempotency-key: " + cryptorand.Text() + "\r\n"
		}
		_, err := conn.Do(&r)
		return err
	}
}
