package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// DBSIZE counts a whole database, which is too large for one unit of the history. A database of its own therefore
// contains only tokens, which clients rename back and forth between partitions. Token 3 is always either "3" or "3x".
const (
	tokenDatabase = 7
	tokenPrefix   = ".holdfast/db/7/" // HTTP shows the keys of that database under this prefix
	tokens        = 8
)

// RunTokenClient renames and counts the tokens until ctx is done. It is idle while the cluster has no snapshots. Its
// number must be even, which selects the standalone port. An error means that the cluster has violated a guarantee.
func (w *Workload) RunTokenClient(ctx context.Context, number int, seed uint64) (err error) {
	c := w.newRedisClient(number, seed)
	c.database = tokenDatabase
	defer c.close()

	exist := false
	for err == nil && wait.Sleep(ctx, Between(c.Random, 0, 2*w.Pause+time.Millisecond)) {
		switch {
		case !w.hasSnapshots():
		case !exist:
			exist, err = c.createTokens()
		case c.Random.IntN(3) > 0:
			err = c.renameToken()
		default:
			err = c.countTokens()
		}
	}
	return err
}

// try sends a command to any node, once. It returns nil if the command has failed in a way that faults explain.
func (c *redisClient) try(words ...string) (*redistest.Reply, error) {
	m := c.w.chooseNode(c.Random)
	conn, _ := c.connect(m)
	if conn == nil {
		return nil, nil
	}

	r, err := conn.Do(words...)
	switch {
	case errors.Is(err, redistest.ErrMalformed):
		return nil, fmt.Errorf("%q at %s: %w", words, m.Name, err)
	case err != nil:
		c.disconnect(m)
		return nil, nil
	case isRejection(r) || r.Code() == "OUTCOMEUNKNOWN":
		return nil, nil
	}
	return &r, nil
}

// createTokens creates the tokens unless they exist, and reports whether they certainly do.
func (c *redisClient) createTokens() (exist bool, err error) {
	words := []string{"MSETNX"}
	for i := range tokens {
		words = append(words, strconv.Itoa(i), "token")
	}
	r, err := c.try(words...)
	if r != nil && r.Type != ':' {
		return false, fmt.Errorf("%q returned %s", words, r)
	}
	return r != nil, err
}

func (c *redisClient) renameToken() error {
	from := strconv.Itoa(1 + c.Random.IntN(tokens-1)) // token 0 stays, so that a late MSETNX cannot create the others again
	to := from + "x"
	if c.Random.IntN(2) == 0 {
		from, to = to, from
	}

	r, err := c.try("RENAME", from, to)
	if r != nil && r.String() != "+OK" && !strings.Contains(r.Text, "no such key") {
		return fmt.Errorf("RENAME %s %s returned %s", from, to, r)
	}
	return err
}

// countTokens checks that DBSIZE or KEYS finds each token exactly once.
func (c *redisClient) countTokens() error {
	words := [][]string{{"DBSIZE"}, {"KEYS", "*"}}[c.Random.IntN(2)]
	r, err := c.try(words...)
	if r == nil {
		return err
	}
	c.w.Checked.Tokens.Add(1)

	var found []string
	for _, key := range r.Items {
		found = append(found, strings.TrimSuffix(key.Text, "x"))
	}
	slices.Sort(found)
	hasEachOnce := len(found) == tokens && len(slices.Compact(found)) == tokens
	if !hasEachOnce && r.String() != ":"+strconv.Itoa(tokens) {
		return fmt.Errorf("%s returned %s during renames, want each of %d keys once", words[0], r, tokens)
	}
	return nil
}
