package dataplane

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
)

// In these commands, @ stands for the name of a lock, and # for a new value. Semicolons separate commands.
var (
	lockAcquisitions = []string{"SET lock@ 1 NX", "EVAL return(redis.call('set',KEYS[1],1,'nx')) 1 lock@"}
	protectedReads   = []string{"GET @data", "EVAL return(redis.call('get',KEYS[1])) 1 @data"}
	protectedWrites  = []string{"SET @data #", "MSET @data # a@ # b@ #", "DEL @data", "DEL @data;APPEND @data #"}
	lockReleases     = map[string]string{
		"DEL":                   "DEL lock@",
		"script":                "EVAL redis.call(ARGV[1],KEYS[1]) 1 lock@ del",
		"short TTL":             "PEXPIRE lock@ 1",
		"short TTL in a script": "EVAL redis.call('set',KEYS[1],1,'px',1) 1 lock@",
	}
)

// lockChecker checks that whoever acquires a lock reads what the previous holder has sent before its release. That must
// hold whatever replies the previous holder got, because a release must not take effect after a failed write.
type lockChecker struct {
	release string

	mu        sync.Mutex
	sent      map[string]string // the last value that a holder of each lock has sent
	handovers int
}

func anyOf(choices []string) string { return choices[rand.IntN(len(choices))] }

func pipelineReplies(conn *redistest.Conn, commands []string) (replies []redistest.Reply, err error) {
	for _, command := range commands {
		conn.Send(strings.Fields(command)...)
	}
	replies = make([]redistest.Reply, len(commands))
	for i := 0; i < len(replies) && err == nil; i++ {
		replies[i], err = conn.Receive()
	}
	return replies, err
}

// use sends one pipeline that acquires locks and reads their data, and another one that writes and releases.
func (l *lockChecker) use(conn *redistest.Conn, names []string) error {
	var commands []string
	for _, name := range names {
		pair := anyOf(lockAcquisitions) + ";" + anyOf(protectedReads)
		commands = append(commands, strings.Split(strings.ReplaceAll(pair, "@", name), ";")...)
	}
	replies, err := pipelineReplies(conn, commands)
	if err != nil {
		return err
	}

	commands = nil
	for i, name := range names {
		if replies[2*i].Text != "OK" {
			continue
		}
		write, err := l.takeOver(name, replies[2*i+1])
		if err != nil {
			return err
		}
		commands = append(commands, strings.Split(strings.ReplaceAll(write+";"+l.release, "@", name), ";")...)
	}
	_, err = pipelineReplies(conn, commands)
	return err
}

// takeOver checks what the new holder of a lock has read, and returns its write.
func (l *lockChecker) takeOver(name string, read redistest.Reply) (write string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if want, wasHeld := l.sent[name]; wasHeld && read.Code() == "" {
		l.handovers++
		if read.Text != want {
			return "", fmt.Errorf("the holder of lock %s has read %v, want %q", name, read, want)
		}
	}

	write = anyOf(protectedWrites)
	l.sent[name] = ""
	if strings.Contains(write, "#") {
		l.sent[name] = fmt.Sprint(rand.Uint64())
	}
	return strings.ReplaceAll(write, "#", l.sent[name]), nil
}

// delayCutAndFailOver slows each link down, cuts it for longer than a timeout, and then moves the primaries.
func (c *testCluster) delayCutAndFailOver(timeout time.Duration) {
	for i := range redisNodes {
		from, to := string(redisNodes[i]), string(redisNodes[(i+1)%len(redisNodes)])
		<-time.After(150 * time.Millisecond)
		c.network.Delay(from, to, 10*time.Millisecond)
		<-time.After(300 * time.Millisecond)
		c.network.CutBoth(from, to)
		<-time.After(timeout)
		c.network.Heal(from, to)
		c.network.Delay(from, to, time.Millisecond)
		c.network.Delay(to, from, time.Millisecond)
	}
	c.breakLinksAndFailOver()
}

func TestRedisLocksProtectDataThroughFaults(t *testing.T) {
	t.Parallel()
	const timeout = 500 * time.Millisecond
	for kind, release := range lockReleases {
		if testing.Short() && kind != "script" { // each kind takes most of a minute under the race detector
			continue
		}
		t.Run(kind, func(t *testing.T) {
			withRedisCluster(t, func(t *testing.T, c *testCluster) {
				checker := lockChecker{release: release, sent: map[string]string{}}
				var faults sync.WaitGroup
				faults.Go(func() { c.delayCutAndFailOver(timeout) })

				// Two clients hold many locks, so their releases are merged. The others compete for one lock at a
				// time. The names change, because a lock stays held after an error.
				c.loadRedis(5, 3600*time.Millisecond, func(client int, conn *redistest.Conn) error {
					var names []string
					for _, i := range rand.Perm(10) {
						names = append(names, fmt.Sprint(time.Now().UnixMilli()/400, "-", client%2, "-", i))
					}
					if client >= 2 {
						names = names[:1]
						<-time.After(2 * time.Millisecond)
					}
					return checker.use(conn, names)
				})
				faults.Wait()

				conn := c.dialRedis("n1")
				for name := range checker.sent {
					if err := checker.use(conn, []string{name}); err != nil {
						t.Error(err)
					}
				}
				if checker.handovers < 50 {
					t.Errorf("got only %d handovers of locks", checker.handovers)
				}
			}, func(c *Config) { c.Redis.Timeout = timeout })
		})
	}
}
