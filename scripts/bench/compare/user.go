package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"
)

// counters is the number of a user's counters. They are in several slots, so that each server has some.
const counters = 12

// user sends requests through an application, and remembers the replies. One goroutine at a time may use it.
type user struct {
	settings
	app    app
	prefix string // the beginning of the user's keys

	requests int
	errors   []error
	refused  int               // these errors are not compared
	values   map[string]string // the acknowledged SETs; each has its own key
	counters [counters]struct{ sent, acknowledged, last int }
	lost     []string // what was acknowledged, and was missing later
	twice    int      // the INCRs that the counters have beyond those sent
}

func (u *user) counterKey(i int) string { return u.prefix + "counter:" + strconv.Itoa(i) }

// count notes an error of the load. While the only server that an application can use is down, the number of refused
// connections says nothing about the store.
func (u *user) count(err error, s *store) {
	hasOneServer := !u.isCluster || u.library == "redis-cli" // redis-cli forgets the slots with each call
	if text := err.Error(); hasOneServer && strings.Contains(text, "refused") &&
		(strings.Contains(text, s.addresses[0]) || strings.Contains(text, s.clusterAddresses[0])) {
		u.refused++
	} else {
		u.errors = append(u.errors, err)
	}
}

// tryCommands goes once through the commands that most applications use. Each call has new keys.
func (u *user) tryCommands(ctx context.Context) error {
	u.requests++
	prefix := fmt.Sprintf("%stry:%d:", u.prefix, u.requests)
	for _, step := range [][2]string{ // @ is the prefix of the keys
		{"GET @a", "nil"},
		{"SET @a 5 NX EX 1000", "OK"},
		{"SET @a 6 NX", "nil"},
		{"APPEND @a 0", "2"},
		{"INCRBY @a 7", "57"},
		{"GET @a", "57"},
		{"pipeline @a @b @c @d @a @e @f @g @h @i @j @k @l", "58 1 1 1 59 1 1 1 1 1 1 1 1"},
		{"transaction @b", "2 3"},
		{"transaction @b 9", "nil"},
		{"GET @b", "9"},
		{"DEL @l", "1"},
		{"scan @*", "11"},
	} {
		reply, err := u.app(ctx, strings.Fields(strings.ReplaceAll(step[0], "@", prefix))...)
		if err != nil || reply != step[1] {
			return errors.Join(fmt.Errorf("%s returned %q, want %q", step[0], reply, step[1]), err)
		}
	}
	return nil
}

// write sends the next request of the load: a SET, an INCR, or a pipeline of three INCRs.
func (u *user) write(ctx context.Context) error {
	u.requests++
	n := u.requests / 3
	switch u.requests % 3 {
	case 0:
		key, value := u.prefix+"value:"+strconv.Itoa(n), strconv.Itoa(n)
		reply, err := u.app(ctx, "SET", key, value)
		if err != nil || reply != "OK" {
			return errors.Join(err, fmt.Errorf("SET returned %q", reply))
		}
		u.values[key] = value
		return nil
	case 1:
		return u.increment(ctx, "INCR", n%counters)
	default:
		return u.increment(ctx, "pipeline", (n+3)%counters, (n+6)%counters, (n+9)%counters)
	}
}

func (u *user) increment(ctx context.Context, name string, numbers ...int) error {
	request := []string{name}
	for _, i := range numbers {
		request = append(request, u.counterKey(i))
		u.counters[i].sent++
	}
	reply, err := u.app(ctx, request...)
	if err != nil {
		return err
	}
	counts := strings.Fields(reply)
	if len(counts) != len(numbers) {
		return fmt.Errorf("%s returned %q", name, reply)
	}
	for at, i := range numbers {
		count, err := strconv.Atoi(counts[at])
		if err != nil {
			return err
		}
		c := &u.counters[i]
		if count <= c.last {
			u.lost = append(u.lost, fmt.Sprintf("INCR %s returned %d after %d", u.counterKey(i), count, c.last))
		}
		c.acknowledged++
		c.last = count
	}
	return nil
}

// verify reads all keys of the load with another client, and compares them with the replies.
func (u *user) verify(ctx context.Context, reader redis.Cmdable) error {
	for key, want := range u.values {
		value, err := reader.Get(ctx, key).Result()
		if err != nil && !errors.Is(err, redis.Nil) {
			return err
		}
		if value != want {
			u.lost = append(u.lost, fmt.Sprintf("%s is %q, not %q", key, value, want))
		}
	}
	for i, c := range u.counters {
		count, err := reader.Get(ctx, u.counterKey(i)).Int()
		if err != nil && !errors.Is(err, redis.Nil) {
			return err
		}
		if count < max(c.acknowledged, c.last) {
			u.lost = append(u.lost, fmt.Sprintf("%s is %d after %d acknowledged INCRs; the last returned %d", u.counterKey(i), count, c.acknowledged, c.last))
		}
		u.twice += max(0, count-c.sent)
	}
	return nil
}
