package redis

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

func TestScriptsUseClusterTime(t *testing.T) {
	t.Parallel()
	clock := clusterclock.New(clusterclock.Server{})
	clock.Expect(1, 0)
	clock.SimulateSkew(time.Hour)
	withNode(t, request.Options{ClusterClock: clock}, func(t *testing.T, n *testNode) {
		const script = `redis.call('set', KEYS[1], 'v', 'exat', ARGV[1] + 100)
			return (redis.call('time')[1] - ARGV[1]) .. ' ' .. redis.call('ttl', KEYS[1])`
		got, err := n.dial(StandalonePort).Do("EVAL", script, "1", "k", strconv.FormatInt(clock.Now().Unix(), 10))
		if err != nil || got.Text != "0 100" {
			t.Errorf("got %v, %v, want no difference from the cluster time, and a TTL of 100", got, err)
		}
	})
}

// The first command of each pipeline takes slowTime.
func TestExpiriesInWaitingPipeline(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		after  time.Duration // $ stands for this time after the start of the pipeline
		script string
	}{
		{time.Second, "SET a v PXAT $ -> +OK\n PTTL a -> :600"},
		{time.Second, "GETEX a PXAT $ -> \"old\"\n PTTL a -> :600"},
		{time.Second, "PEXPIREAT a $ -> :1\n PTTL a -> :600"},
		{time.Second, "SET a v PX 1000 -> +OK\n PTTL a -> :1000"},
		{slowTime / 2, "MULTI -> +OK\n SET a v PXAT $ -> +QUEUED\n GET a -> +QUEUED\n EXEC -> [+OK nil]"},
		{slowTime / 2, "PEXPIREAT a $ NX -> :1\n GET a -> nil"},
	} {
		withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
			n.put("a", []byte("old"))
			at := strconv.FormatInt(time.Now().Add(test.after).UnixMilli(), 10)
			n.dial(StandalonePort).pipeline("GET slow -> nil\n" + strings.ReplaceAll(test.script, "$", at))
		})
	}
}

func TestRenameDoesNotPostponeExpiry(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.dial(StandalonePort).run(`
			SET {a}1 v PX 1000  -> +OK
			RENAME {a}1 {a}slow -> +OK
			PTTL {a}slow        -> :600`) // the commit has taken slowTime
	})
}
