package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// redisClient sends Redis commands for the keys of the HTTP clients. It retries no command, not even after
// MOVED: each attempt has a value of its own, so the checks notice a rejected write that is applied.
type redisClient struct {
	*Session  // Client is not used
	w         *Workload
	conns     map[*cluster.Member]*redistest.Conn
	moved     map[string]*cluster.Member // by history.TagOf: the node that MOVED has named
	pipelines int                        // the last history.Operation.Pipeline
	database  int                        // each connection selects this database
	// isInDoubt marks the units with a write of unknown outcome. The client only reads them from then on, because
	// each such write may double the time of the check.
	isInDoubt map[string]bool
}

func (w *Workload) newRedisClient(number int, seed uint64) *redisClient {
	return &redisClient{
		Session: w.newSession(number, seed), w: w, conns: map[*cluster.Member]*redistest.Conn{},
		moved: map[string]*cluster.Member{}, isInDoubt: map[string]bool{},
	}
}

// RunRedisClient sends Redis commands until ctx is done. Clients with odd numbers use the cluster port, and half
// of all clients RESP3. An error means that a reply contradicts the documentation.
func (w *Workload) RunRedisClient(ctx context.Context, number int, seed uint64) (err error) {
	c := w.newRedisClient(number, seed)
	defer c.close()
	for err == nil && wait.Sleep(ctx, Between(c.Random, 0, 2*w.Pause+time.Millisecond)) {
		keys := w.keys(time.Since(c.Start))
		switch p := c.Random.IntN(6); {
		case p < 3:
			err = c.useBundle(ctx)
		case p == 3 && w.HasGroups:
			err = c.useGroup(keys.group(c.Random.IntN(groupsPerSet)))
		default:
			err = c.useKey(keys.Keys[c.Random.IntN(len(keys.Keys))])
		}
	}
	return err
}

// useKey sends one command for a key, or a pipeline with up to two writes.
func (c *redisClient) useKey(key string) error {
	commands := make([]redisCommand, max(1, c.Random.IntN(9)-4))
	writes := 0
	for i := range commands {
		o := c.Choose(key)
		if c.isInDoubt[key] || writes == 2 {
			o = history.Operation{Kind: history.Get, Key: key}
		}
		if o.IsWrite() {
			writes++
			o.Size = c.w.ValueSize
		}
		commands[i] = c.drawCommand(o)
	}

	return c.exchange(c.nodeOf(key), commands)
}

// useGroup runs a transaction. For a check, the client watches the key, reads it, and chooses the branch itself.
func (c *redisClient) useGroup(g group) error {
	t := c.drawTransaction(g)
	m := c.nodeOf(g.tag())
	if c.Random.IntN(6) == 0 {
		t = &history.Transaction{Then: []history.Operation{{Kind: history.Increment, Key: string(g) + count, Delta: 1}}}
	}
	if c.isInDoubt[g.tag()] {
		t = &history.Transaction{
			Then: []history.Operation{
				{Kind: history.Get, Key: string(g) + left},
				{Kind: history.Get, Key: string(g) + right},
			},
		}
	}

	if len(t.Checks) > 0 {
		check := t.Checks[0]
		watched, err := c.watch(m, check.Key)
		if watched == nil {
			return err
		}

		if watched.Absent != check.Absent {
			t.Then = t.Else
		}
		t.Checks = []history.Condition{*watched}
		t.Else = nil
	}
	return c.exchange(m, []redisCommand{c.transactionCommand(g.tag(), t)})
}

// watch watches a key and reads it. It returns the condition under which the next EXEC may commit, or nil after a failure.
func (c *redisClient) watch(m *cluster.Member, key string) (*history.Condition, error) {
	isExact := c.w.LacksExactWatch == nil || !c.w.LacksExactWatch()
	pipeline := []redisCommand{c.plainCommand(history.Operation{Kind: history.Get, Key: key, IsWatch: isExact})}
	read := &pipeline[0]
	read.queued = [][]string{{"WATCH", key}}
	if err := c.exchange(m, pipeline); err != nil || read.Outcome != history.Applied {
		c.disconnect(m) // the connection may still watch the key
		return nil, err
	}
	return &history.Condition{Key: key, Absent: !read.Found, Value: read.Read, IsWatched: isExact && !read.Found}, nil
}

// lacksOrder reports whether a node may run an old release. The answer holds for a connection that exists already.
func (c *redisClient) lacksOrder(m *cluster.Member) bool {
	return c.w.LacksOrder != nil && c.w.LacksOrder(m)
}

// nodeOf returns the node that MOVED has named for a key, or any node that can respond.
func (c *redisClient) nodeOf(key string) *cluster.Member {
	if m := c.moved[history.TagOf(key)]; m != nil && c.w.canRespond(m) {
		return m
	}
	return c.w.chooseNode(c.Random)
}

// exchange sends commands for the keys of one unit in a pipeline, and records them.
func (c *redisClient) exchange(m *cluster.Member, commands []redisCommand) (contradictions error) {
	report := func(err error) { contradictions = errors.Join(contradictions, err) }

	call := time.Since(c.Start)
	conn, broken := c.connect(m)
	lacksOrder := c.lacksOrder(m)
	c.assignTurns(commands)
	for i := 0; conn != nil && i < len(commands); i++ {
		for _, words := range commands[i].queued {
			conn.Send(words...)
		}
		conn.Send(commands[i].words...)
	}

	for i := range commands {
		o := &commands[i]
		o.Client = c.Number
		o.Node = m.Name
		o.Call = call
		o.IsRedis = true
		o.Outcome = history.NotApplied
		if broken == nil {
			broken = c.receive(conn, o, report)
		}

		o.Return = time.Since(c.Start)
		if broken != nil {
			o.Detail = broken.Error()
			if conn != nil && o.IsWrite() {
				o.Outcome = history.Unknown
				o.IsUnanswered = true
			}
		}
		if lacksOrder && o.Outcome == history.Unknown {
			o.Pipeline = 0 // the write may be applied at any time
		}
		c.record(&o.Operation)
	}

	if broken != nil {
		c.disconnect(m)
	}
	if errors.Is(broken, redistest.ErrMalformed) {
		return contradiction(&commands[0].Operation, broken.Error())
	}
	return contradictions
}

// receive reads the replies for a command, and returns an error if the connection fails. Replies that contradict the
// documentation are passed to report, because the rest of the pipeline can still be read.
func (c *redisClient) receive(conn *redistest.Conn, o *redisCommand, report func(error)) error {
	var rejection redistest.Reply
	for _, words := range o.queued {
		r, err := conn.Receive()
		switch {
		case err != nil:
			return err
		case isRejection(r):
			rejection = r
		case r.Type != '+':
			report(unexpectedReply(&o.Operation, words, r))
		}
	}

	r, err := conn.Receive()
	if err != nil {
		return err
	}
	if rejection.Code() != "" && (o.Kind == history.Get || r.Code() == "EXECABORT") {
		r = rejection // the read is of no use without its WATCH
	}

	if r.Code() == "MOVED" {
		i := slices.IndexFunc(c.w.Nodes, func(m *cluster.Member) bool {
			return strings.HasSuffix(r.Text, " "+m.RedisClusterAddr)
		})
		if i < 0 || !usesClusterPort(c.Number) {
			report(unexpectedReply(&o.Operation, o.words, r))
			return nil
		}
		c.moved[history.TagOf(o.Key)] = c.w.Nodes[i]
	}

	if err := o.noteReply(r); err != nil {
		report(err)
	}
	return nil
}

// assignTurns notes the order in which commands must take effect. The cluster port orders each slot separately.
func (c *redisClient) assignTurns(commands []redisCommand) {
	if len(commands) == 1 {
		return
	}

	pipelines := map[string]int{}
	for i := range commands {
		slot := ""
		if usesClusterPort(c.Number) {
			slot = history.TagOf(commands[i].Key)
		}
		if pipelines[slot] == 0 {
			c.pipelines++
			pipelines[slot] = c.pipelines
		}
		commands[i].Pipeline = pipelines[slot]
		commands[i].Turn = i + 1
	}
}

// record adds an operation to the history.
func (c *redisClient) record(o *history.Operation) {
	if o.Outcome == history.Unknown {
		c.isInDoubt[history.UnitOf(o.Key)] = true
	}
	for _, p := range o.Parts() {
		c.remember(&p)
	}
	c.w.History.Add(*o)
}

func usesClusterPort(client int) bool { return client%2 == 1 }

// connect returns the client's connection to a node. It dials if there is none.
func (c *redisClient) connect(m *cluster.Member) (*redistest.Conn, error) {
	if conn := c.conns[m]; conn != nil {
		return conn, nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), operationTimeout)
	defer cancel()
	address := m.RedisAddr
	dial := new(net.Dialer).DialContext
	if usesClusterPort(c.Number) {
		address = m.RedisClusterAddr
	}
	if c.w.Certificates != nil {
		dial = c.w.Certificates.DialHTTP
	}

	raw, err := dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}

	conn := redistest.NewConn(raw)
	conn.Timeout = operationTimeout
	protocol := 2 + c.Number/2%2 // both ports see both RESP2 and RESP3
	if r, err := conn.Do("HELLO", strconv.Itoa(protocol)); err != nil || r.Code() != "" {
		raw.Close()
		return nil, cmp.Or(err, fmt.Errorf("HELLO: %s", r))
	}
	if c.database != 0 {
		if r, err := conn.Do("SELECT", strconv.Itoa(c.database)); err != nil || r.Code() != "" {
			raw.Close()
			return nil, cmp.Or(err, fmt.Errorf("SELECT: %s", r))
		}
	}
	c.conns[m] = conn
	return conn, nil
}

func (c *redisClient) close() {
	for m := range c.conns {
		c.disconnect(m)
	}
}

func (c *redisClient) disconnect(m *cluster.Member) {
	if conn := c.conns[m]; conn != nil {
		conn.Close()
		delete(c.conns, m)
	}
}
