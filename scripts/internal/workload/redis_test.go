package workload

import (
	"io"
	"net"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

func TestRedisRepliesBecomeOutcomes(t *testing.T) {
	t.Parallel()
	type outcome struct {
		history.Outcome
		isUnanswered bool
	}
	applied := outcome{Outcome: history.Applied}
	rejected := outcome{Outcome: history.NotApplied}
	unknown := outcome{Outcome: history.Unknown}
	unanswered := outcome{history.Unknown, true}

	for replies, test := range map[string]struct {
		want    [3]outcome // the outcomes of SET, SET NX and GET in one pipeline
		isWrong bool
	}{
		"+OK\r\n_\r\n$1\r\nv\r\n":                   {want: [3]outcome{applied, {Outcome: history.ConditionFailed}, applied}},
		"-TRYAGAIN a\r\n-OOM b\r\n-MOVED 1 h:2\r\n": {want: [3]outcome{rejected, rejected, rejected}},
		"-OUTCOMEUNKNOWN a\r\n+OK\r\n":              {want: [3]outcome{unknown, applied, rejected}},
		"":                                          {want: [3]outcome{unanswered, unanswered, rejected}},
		"+OK\r\n-TRYAGAIN a\r\n-OUTCOMEUNKNOWN a\r\n":   {want: [3]outcome{applied, rejected, unknown}, isWrong: true},
		"_\r\n-TRYAGAIN a\r\n-TRYAGAIN a\r\n":           {want: [3]outcome{unknown, rejected, rejected}, isWrong: true},
		"-MOVED 1 h:3\r\n-ERR no\r\n-TRYAGAIN soon\r\n": {want: [3]outcome{rejected, unknown, rejected}, isWrong: true},
	} {
		recorder, err := history.NewRecorder(filepath.Join(t.TempDir(), "history"))
		if err != nil {
			t.Fatal(err)
		}
		m := &cluster.Member{Process: &cluster.Process{}, RedisClusterAddr: "h:2"}
		c := (&Workload{Nodes: []*cluster.Member{m}, Start: time.Now(), History: recorder}).newRedisClient(1, 1)

		near, far := net.Pipe()
		c.conns[m] = redistest.NewConn(near)
		go func() {
			defer far.Close()
			far.Read(make([]byte, 1024))
			io.WriteString(far, replies)
		}()

		var commands []redisCommand
		for _, kind := range []history.Kind{history.Put, history.Create, history.Get} {
			commands = append(commands, c.plainCommand(history.Operation{Kind: kind, Key: "k", Value: "v"}))
		}
		err = c.exchange(m, commands)

		var got [3]outcome
		for i, o := range recorder.Operations() {
			got[i] = outcome{o.Outcome, o.IsUnanswered}
		}
		if got != test.want || (err != nil) != test.isWrong {
			t.Errorf("%q: got %v, %v; want %v, error %t", replies, got, err, test.want, test.isWrong)
		}

		near.Close()
		recorder.Close()
	}
}

func TestOnlyTheStandalonePortOrdersAcrossSlots(t *testing.T) {
	t.Parallel()
	for number, want := range map[int][]int{1: {1, 2, 1, 3, 3}, 2: {1, 1, 1, 1, 1}} {
		c := new(Workload).newRedisClient(number, 1)
		var commands []redisCommand
		for _, key := range []string{"a", "b", "a", "{t}a", "{t}b"} {
			commands = append(commands, c.plainCommand(history.Operation{Kind: history.Get, Key: key}))
		}

		c.assignTurns(commands)

		var got []int
		for i := range commands {
			got = append(got, commands[i].Pipeline)
		}
		if !slices.Equal(got, want) {
			t.Errorf("at the cluster port: %t: got the pipelines %v, want %v", usesClusterPort(number), got, want)
		}
	}
}
