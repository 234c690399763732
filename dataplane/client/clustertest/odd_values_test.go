package clustertest

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// An oddValue is a value that some encoding or storage layer might change.
type oddValue struct{ data, contentType, encoding string }

var oddValues = map[string]oddValue{
	"empty":         {},
	"empty, typed":  {contentType: "text/plain"},
	"zero byte":     {data: "\x00"},
	"null":          {data: "null", contentType: "application/json"},
	"escapes":       {data: "\"\\\r\n\t<&>\u2028\x7f"},
	"spaces":        {data: " \ufeff "},
	"replacement":   {data: "\ufffd"},
	"not UTF-8":     {data: "\xff\xc3\xed\xa0\x80"},
	"leading zeros": {data: "007"},
	"encoded":       {data: "not really gzip", contentType: "text/html; charset=utf-8", encoding: "gzip"},
	"long":          {data: strings.Repeat("ü", 40<<10)},
}

func (v oddValue) options() (options []client.Option) {
	if v.contentType != "" {
		options = append(options, client.ContentType(v.contentType))
	}
	if v.encoding != "" {
		options = append(options, client.ContentEncoding(v.encoding))
	}
	return options
}

// oddKeys maps each key that a test has written to its value.
type oddKeys map[string]oddValue

// Each partition has two replicas, so a node reads some keys as primary, some as secondary, and forwards the others.
func TestOddValuesAreEqualByEveryRoute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startVirtualCluster(t, 2)
		early, err := c.connect(client.ServerSide, c.nodes[0]).Mirror(t.Context(), "")
		must(t, err)
		defer early.Close()

		keys := writeOddValues(t, c)
		<-time.After(time.Second)
		keys.checkView(t, "the changes of a watch", early.View())
		early.Close()
		for _, n := range c.nodes {
			keys.checkNode(t, c, "before the flush", n)
		}

		for _, n := range c.nodes { // a node flushes its memtables when it stops
			must(t, n.Close())
		}
		for i := range c.nodes {
			c.startNode(i)
		}
		<-time.After(10 * time.Second)
		for _, n := range c.nodes {
			keys.checkNode(t, c, "after the flush", n)
		}
	})
}

// writeOddValues writes each value in each way.
func writeOddValues(t *testing.T, c *virtualCluster) oddKeys {
	t.Helper()
	user := c.connect(client.ServerSide, c.nodes[0])
	redis := dialRedis(t, c.nodes[0])
	keys := oddKeys{}
	for name, v := range oddValues {
		put := func(way string) client.Op {
			keys[way+name] = v
			return client.PutOp(way+name, []byte(v.data), v.options()...)
		}

		for _, key := range []string{"put/" + name, "touched/" + name} {
			keys[key] = v
			_, err := user.Put(t.Context(), key, []byte(v.data), v.options()...)
			must(t, err)
		}
		_, err := user.Touch(t.Context(), "touched/"+name, time.Hour)
		must(t, err)
		_, err = user.Batch(t.Context(), []client.Op{put("batch/")})
		must(t, err)
		_, err = user.Txn().Then(put("txn/"), put("the same txn/")).Do(t.Context())
		must(t, err)

		keys["redis/"+name] = oddValue{data: v.data}
		_, err = redis.Do("SET", "redis/"+name, v.data)
		must(t, err)
	}
	return keys
}

func dialRedis(t *testing.T, n *dataplane.DataNode) *redistest.Conn {
	t.Helper()
	socket, err := memnet.DialHTTP(t.Context(), "tcp", n.RedisAddr())
	must(t, err)
	t.Cleanup(func() { _ = socket.Close() })
	return redistest.NewConn(socket)
}

// checkNode reads all keys at one node, by every route.
func (keys oddKeys) checkNode(t *testing.T, c *virtualCluster, when string, n *dataplane.DataNode) {
	t.Helper()
	ctx := t.Context()
	user := c.connect(client.ServerSide, n)
	redis := dialRedis(t, n)

	var names []string
	var gets []client.Op
	for key, want := range keys {
		names = append(names, key)
		gets = append(gets, client.GetOp(key))

		v, err := user.Get(ctx, key)
		must(t, err)
		keys.checkValue(t, when+", Get", key, v)
		v, err = user.Get(ctx, key, client.Stale())
		must(t, err)
		keys.checkValue(t, when+", stale Get", key, v)
		v, err = user.Wait(ctx, key, "")
		must(t, err)
		keys.checkValue(t, when+", Wait", key, v)
		alone, err := user.Txn().Then(client.GetOp(key)).Do(ctx)
		must(t, err)
		keys.checkValue(t, when+", Txn in one partition", key, alone.Results[0].Value)

		reply, err := redis.Do("GET", key)
		must(t, err)
		if reply.IsNull || reply.Text != want.data {
			t.Errorf("%s, Redis GET of %q: got %.40s, want %.40q", when, key, reply, want.data)
		}
	}

	batch, err := user.Batch(ctx, gets)
	must(t, err)
	txn, err := user.Txn().Then(gets...).Do(ctx)
	must(t, err)
	for i, key := range names {
		keys.checkValue(t, when+", Batch", key, batch[i].Value)
		keys.checkValue(t, when+", Txn across partitions", key, txn.Results[i].Value)
	}

	listed := 0
	for item, err := range user.List(ctx, "", client.WithValues()) {
		must(t, err)
		keys.checkItem(t, when+", List", item)
		listed++
	}
	if listed != len(keys) {
		t.Errorf("%s, List: got %d keys, want %d", when, listed, len(keys))
	}

	m, err := user.Mirror(ctx, "")
	must(t, err)
	defer m.Close()
	keys.checkView(t, when+", the initial contents of a watch", m.View())
}

func (keys oddKeys) checkView(t *testing.T, route string, view *client.View) {
	t.Helper()
	if view.Len() != len(keys) {
		t.Errorf("%s: got %d keys, want %d", route, view.Len(), len(keys))
	}
	for item := range view.List("") {
		keys.checkItem(t, route, item)
	}
}

func (keys oddKeys) checkItem(t *testing.T, route string, item client.Item) {
	t.Helper()
	v := &client.Value{Data: item.Value, ContentType: item.ContentType, ContentEncoding: item.ContentEncoding}
	keys.checkValue(t, route, item.Key, v)
}

func (keys oddKeys) checkValue(t *testing.T, route, key string, v *client.Value) {
	t.Helper()
	if v == nil || v.Data == nil { // nil data means that the response has left the value out
		t.Errorf("%s: %q has no value", route, key)
		return
	}

	want := keys[key]
	want.contentType = cmp.Or(want.contentType, "application/octet-stream")
	if got := (oddValue{string(v.Data), v.ContentType, v.ContentEncoding}); got != want {
		t.Errorf("%s of %q: got %s, want %s", route, key, got.describe(), want.describe())
	}
}

func (v oddValue) describe() string {
	return fmt.Sprintf("%.40q of type %q with encoding %q", v.data, v.contentType, v.encoding)
}
