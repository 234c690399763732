package redis

import (
	"strconv"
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
