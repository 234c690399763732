package redis

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// parseSteps parses steps such as "hset a; del a b", each of which is a kind and its keys.
func parseSteps(text string) (steps []step) {
	kinds := map[string]step{
		"ping":      {},
		"set":       {},
		"get":       {order: observes},
		"setnx":     {order: acquires},
		"del":       {order: releases},
		"hset":      {canLead: true},
		"hdel":      {canLead: true, order: releases},
		"eval":      {canLead: true, order: acquires},
		"eval-read": {canLead: true, order: acquires, hasOnlyRead: true},
	}

	for command := range strings.SplitSeq(text, ";") {
		words := bytes.Fields([]byte(command))
		st := kinds[string(words[0])]
		st.keys = words[1:]
		steps = append(steps, st)
	}
	return steps
}

// describeSchedule lists the indexes of the steps, with "|" between waves and ">" within a chain.
func describeSchedule(s schedule) string {
	waves := make([]string, s.waves)
	for i, at := range s.positions {
		if at.wave == 0 || at.previous != noStep {
			continue
		}
		waves[at.wave-1] += fmt.Sprint(" ", i)
		for next := at.next; next != noStep; next = s.positions[next].next {
			waves[at.wave-1] += fmt.Sprint(">", next)
		}
	}
	return strings.TrimSpace(strings.Join(waves, " |"))
}

func TestSchedule(t *testing.T) {
	t.Parallel()
	var reused schedule
	for _, test := range []struct{ name, steps, want string }{
		{"different keys run together", "set a; get b; hset c", "0 1 2"},
		{"a step without keys has no wave", "ping; del a; ping", "1"},
		{"one key keeps its order", "set a; get a; set a; set b", "0 3 | 1 | 2"},
		{"a step waits for each of its keys", "set a; set b; set b; get a b", "0 1 | 2 | 3"},

		{"a release follows everything", "set a; get a; del lock", "0 | 1 | 2"},
		{"a release follows a release", "del a; del lock", "0 | 1"},
		{"later steps may overtake a release", "set a; del lock; set b; get c", "0 2 3 | 1"},
		{"a read follows an acquisition", "setnx lock; get a", "0 | 1"},
		{"a read follows the latest acquisition", "set a; setnx a; setnx b; get c", "0 2 | 1 | 3"},
		{"a write does not follow an acquisition", "setnx lock; set a; setnx b", "0 1 2"},

		{"any step joins a leader", "hset a; get a; set a; del a", "0>1>2>3"},
		{"chains run side by side", "hset a; hset b; hset a; hset b", "0>2 1>3"},
		{"a chain may begin in a later wave", "set a; hset a; set a", "0 | 1>2"},
		{"the order of the keys does not matter", "hset a b; hset b a a", "0>1"},
		{"a chain needs exactly the same keys", "hset a b; hset a", "0 | 1"},
		{"a step for one of the keys ends a chain", "hset a b; set b; hset a b", "0 | 1 | 2"},
		{"a release cannot join beside another chain", "hset lock; set a; hdel lock", "0 1 | 2"},
		{"a read cannot join beside an acquisition", "hset a; setnx lock; get a", "0 1 | 2"},
		{"a read joins its own acquisition", "eval a; set b; get a", "0>2 1"},

		{"unknown scripts run together", "eval a; eval b", "0 1"},
		{"reading scripts wait, but not for each other", "eval lock; eval-read a; eval-read b", "0 | 1 2"},

		{"the example of the design", "setnx lock; set seen; get stock; hset cart; hset cart; del lock", "0 1 3>4 | 2 | 5"},
	} {
		steps := parseSteps(test.steps)
		reused = scheduleOf(steps, reused)
		for _, s := range []schedule{scheduleOf(steps, schedule{}), reused} {
			if got := describeSchedule(s); got != test.want {
				t.Errorf("%s: got %q for %q, want %q", test.name, got, test.steps, test.want)
			}
		}
	}
}

func TestLengthOfMergedRun(t *testing.T) {
	t.Parallel()
	s := scheduleOf(parseSteps("del a; del b; del c; del d; del e; del f; set g; del h; set i"), schedule{})
	ends := s.mergeEnds([]int{0, 1, 2, 3, 4, 5, 6, 7, 8})
	for limit, want := range map[int]int{0: 0, 5: 0, 6: 6, 7: 6, 8: 8, 9: 8} {
		if got := worthMerging(ends, limit); got != want {
			t.Errorf("got %d of the first %d jobs, want %d", got, limit, want)
		}
	}
}

func TestChainsKeepOrderOfLocks(t *testing.T) {
	t.Parallel()
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		keys := 1 + random.IntN(3)
		steps := make([]step, 10)
		for i := range steps {
			order := []flags{0, observes, acquires, releases, locking}[random.IntN(5)]
			steps[i] = step{keys: [][]byte{fmt.Append(nil, random.IntN(keys))}, order: order, canLead: true}
		}

		s := scheduleOf(steps, schedule{})
		for later, at := range s.positions {
			order := steps[later].order
			for i, earlier := range s.positions[:later] {
				mustFollow := order&releases != 0 || (order&observes != 0 && steps[i].order&acquires != 0)
				if mustFollow && earlier.wave >= at.wave && earlier.chain != at.chain {
					t.Fatalf("seed %d: job %d overtakes job %d", seed, later, i)
				}
			}
		}
		if keys == 1 && s.waves != 1 {
			t.Fatalf("seed %d: got %d waves for one key, want one shared commit", seed, s.waves)
		}
	}
}
