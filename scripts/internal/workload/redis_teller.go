package workload

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
)

// redisTeller is a teller with MULTI and WATCH. It retries nothing.
type redisTeller struct{ *redisClient }

func (c redisTeller) readGroup(keys []string) (ledger.State, error) {
	var reads [][]string
	for _, key := range keys {
		reads = append(reads, []string{"GET", key})
	}
	return c.read(c.w.chooseNode(c.Random), keys, multi(reads...))
}

func (c redisTeller) increment(t *ledger.Transfer) (history.Outcome, error) {
	return c.commit(c.w.chooseNode(c.Random), t, withNumber("DECRBY", t.From, t.Amount), withNumber("INCRBY", t.To, t.Amount))
}

func (c redisTeller) update(t *ledger.Transfer) (history.Outcome, error) {
	m := c.w.chooseNode(c.Random)
	state, err := c.read(m, []string{t.From, t.To}, [][]string{{"WATCH", t.From, t.To}, {"MGET", t.From, t.To}})
	if state == nil {
		return history.NotApplied, err
	}
	return c.commit(m, t, withNumber("SET", t.From, state[t.From]-t.Amount), withNumber("SET", t.To, state[t.To]+t.Amount))
}

func withNumber(command, key string, n int64) []string {
	return []string{command, key, strconv.FormatInt(n, 10)}
}

func multi(commands ...[]string) [][]string {
	return slices.Concat([][]string{{"MULTI"}}, commands, [][]string{{"EXEC"}})
}

func (c redisTeller) commit(m *cluster.Member, t *ledger.Transfer, debit, credit []string) (history.Outcome, error) {
	_, outcome, err := c.send(m, multi(debit, credit, withNumber("INCRBY", t.Receipt.Key, t.Receipt.Unit)))
	return outcome, err
}

// read sends commands whose last reply has the values of keys.
func (c redisTeller) read(m *cluster.Member, keys []string, commands [][]string) (ledger.State, error) {
	r, outcome, err := c.send(m, commands)
	if outcome != history.Applied {
		return nil, err
	}
	state := ledger.State{}
	for i := 0; err == nil && i < min(len(keys), len(r.Items)); i++ {
		state[keys[i]], err = strconv.ParseInt(cmp.Or(r.Items[i].Text, "0"), 10, 64)
	}
	if err != nil || len(r.Items) != len(keys) {
		return nil, fmt.Errorf("%q at %s returned %s, want %d numbers", commands, m.Name, r, len(keys))
	}
	return state, nil
}

// send sends a pipeline, and returns its last reply. After a failure it disconnects, so that no WATCH remains.
func (c redisTeller) send(m *cluster.Member, commands [][]string) (last redistest.Reply, outcome history.Outcome, err error) {
	conn, broken := c.connect(m)
	if broken != nil {
		return last, history.NotApplied, nil
	}
	for _, words := range commands {
		conn.Send(words...)
	}
	outcome = history.Applied
	for i := 0; i < len(commands) && outcome == history.Applied; i++ {
		last, broken = conn.Receive()
		switch code := last.Code(); {
		case errors.Is(broken, redistest.ErrMalformed):
			return last, history.Unknown, broken
		case broken != nil, code == "OUTCOMEUNKNOWN":
			outcome = history.Unknown
		case last.IsNull, code == "EXECABORT", isRejection(last) && code != "MOVED":
			outcome = history.NotApplied
		case code != "":
			return last, history.Unknown, fmt.Errorf("%q at %s returned %s", commands, m.Name, last)
		}
	}
	if outcome != history.Applied {
		c.disconnect(m)
	}
	return last, outcome, nil
}
