package clustertest

import (
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
)

// requestLog collects the lines of a request log from their operation on.
type requestLog struct {
	mu    sync.Mutex
	lines []string
}

var requestLine = regexp.MustCompile(`msg=request .*addr=\S+ protocol=(.*)\n$`)

func (l *requestLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if found := requestLine.FindSubmatch(line); found != nil {
		l.lines = append(l.lines, string(found[1]))
	}
	return len(line), nil
}

func (l *requestLog) take() (lines []string) {
	synctest.Wait() // a node logs a request after its response
	l.mu.Lock()
	defer l.mu.Unlock()
	lines = l.lines
	l.lines = nil
	return lines
}

func TestRequestLogShowsKeysAndRoutes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log requestLog
		var level slog.LevelVar
		level.Set(dataplane.LevelTrace)
		c := startVirtualCluster(t, 3, func(config *dataplane.Config) {
			config.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: &level}))
		})
		ctx := t.Context()
		user := c.connect(client.ServerSide, c.nodes[0])
		redis := dialRedis(t, c.nodes[0])

		// keyAt returns a key whose primary is the node, and how the log describes it.
		keyAt := func(node partition.NodeID) (key, logged string) {
			for i := 0; ; i++ {
				key = fmt.Sprint("a \"key\"\n", i)
				if id := partition.OfString(key, virtualPartitions); c.group.Leader().Map().Partitions[id].Primary == node {
					return key, fmt.Sprintf(`key=%q partition=%s replicas="[n1 n2 n3]"`, key, id)
				}
			}
		}
		near, nearLogged := keyAt("n1")
		far, farLogged := keyAt("n2")
		expand := strings.NewReplacer("NEAR", nearLogged, "FAR", farLogged)
		want := func(lines ...string) {
			t.Helper()
			for i := range lines {
				lines[i] = expand.Replace(lines[i])
			}
			if got := log.take(); !slices.Equal(got, lines) {
				t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(lines, "\n"))
			}
			<-time.After(time.Second) // the secondaries apply the writes
		}
		secret := []byte("secret")

		_, _ = user.Put(ctx, near, secret)
		want("http op=put NEAR route=local outcome=ok")
		_, _ = user.Put(ctx, far, secret)
		want("http op=put FAR route=forwarded to=n2 outcome=ok")
		_, _ = user.Get(ctx, far)
		want("http op=get FAR route=local outcome=ok")
		_, _ = user.Get(ctx, "\xff")
		want(fmt.Sprintf(`http op=get key_base64="/w==" partition=%s replicas="[n1 n2 n3]" route=local outcome=key-not-found`,
			partition.OfString("\xff", virtualPartitions)))

		_, _ = user.Batch(ctx, []client.Op{client.GetOp(near), client.PutOp(far, secret, client.IfAbsent())})
		want("http op=get in=batch NEAR route=local outcome=ok",
			"http op=put in=batch FAR route=forwarded to=n2 outcome=precondition-failed")
		_, _ = user.Txn().If(client.Absent(near)).Then(client.PutOp(near, secret)).Else(client.DeleteOp(far)).Do(ctx)
		want("http op=check in=txn NEAR route=local outcome=ok", "http op=delete in=txn FAR route=forwarded to=n2 outcome=ok")
		for range user.List(ctx, "a") { //nolint:revive // only the request matters
		}
		want(`http op=list prefix="a" outcome=ok`)
		_, _ = user.DeletePrefix(ctx, "b")
		want(`http op=delete-prefix prefix="b" outcome=ok`)
		for range user.Watch(ctx, "a", client.WithInitial()) {
			break
		}
		<-time.After(100 * time.Millisecond) // net/http may read on for 50 ms before it closes the connection
		want(`http op=watch prefix="a" outcome=ok`)

		_, _ = redis.Do("AUTH", "secret")
		want("redis op=auth")
		_, _ = redis.Do("secret")
		want("redis op=unknown outcome=rejected")
		_, _ = redis.Do("SET", far, "secret")
		want("redis op=set FAR route=forwarded to=n2 outcome=ok")
		_, _ = redis.Do("GET", far)
		want("redis op=get FAR route=local outcome=ok")
		_, _ = redis.Do("STRLEN", far)
		want("redis op=strlen FAR route=local outcome=ok")
		_, _ = redis.Do("SET", near, "secret", "secret")
		want("redis op=set NEAR outcome=rejected")
		for _, command := range [][]string{{"MULTI"}, {"GET", near}, {"APPEND", far, "secret"}, {"EXEC"}} {
			_, _ = redis.Do(command...)
		}
		want("redis op=multi", "redis op=exec outcome=ok", "redis op=get in=exec NEAR route=local outcome=ok",
			"redis op=append in=exec FAR route=forwarded to=n2 outcome=ok")

		level.Set(slog.LevelDebug)
		_, _ = user.Put(ctx, near, secret)
		_, _ = redis.Do("GET", near)
		_, _ = redis.Do("SET", near, "secret")
		want()
	})
}
