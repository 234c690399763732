package redis

import (
	"bytes"
	"iter"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
)

// The tests of this file check the rules of "How to add a Redis command" in docs/internals/development.md. They take
// the examples of each command from the script of replies, vary their numbers, and run them on values of all types.

// A trial is a parsed command, with copies of its keys.
type trial struct {
	plan
	text   string
	args   [][]byte
	values []*value
}

// examples returns the arguments of each example of a command for keys. Scripts are left out, because they can only
// call the other commands.
func examples(t *testing.T) map[*command][][]string {
	script, err := os.ReadFile("../../../testdata/redis_commands.txt")
	noError(t, err)
	all := map[*command][][]string{}
	for _, cmd := range allCommands() {
		if cmd.plan != nil && cmd.keys != evalKeys {
			all[cmd] = nil
		}
	}
	for _, step := range redistest.ParseScript(string(script)) {
		cmd, _ := allCommands().find(argsOf(step.Command))
		if known, ok := all[cmd]; ok {
			all[cmd] = append(known, step.Command)
		}
	}
	return all
}

// validExamples returns the examples that their parser accepts.
func validExamples(examples [][]string) [][]string {
	return slices.DeleteFunc(slices.Clone(examples), func(words []string) bool {
		_, err := parseExample(argsOf(words))
		return err != nil
	})
}

func argsOf(words []string) (args [][]byte) {
	for _, word := range words {
		args = append(args, []byte(word))
	}
	return args
}

// variants returns the examples, and copies in which one number is replaced.
func variants(examples [][]string) (all [][]string) {
	for _, words := range examples {
		all = append(all, words)
		for i, word := range words {
			if _, isNumber := resp.ParseInt([]byte(word)); !isNumber {
				continue
			}
			for _, other := range []string{"0", "1", "-1", "16000", "-16000", "1000000", "50000000"} {
				all = append(all, slices.Replace(slices.Clone(words), i, i+1, other))
			}
		}
	}
	return all
}

// storedValues returns values of each type. They contain the words of a command, so that its conditions can hold.
func storedValues(t *testing.T, words []string) []value {
	values := []value{{}}
	for _, text := range []string{words[len(words)-1], "10", strings.Repeat("\x00", 300), strings.Repeat("\xff", 300)} {
		values = append(values, value{exists: true, data: []byte(text)})
	}
	for _, write := range []string{"HSET k @ 1", "RPUSH k @", "SADD k @", "ZADD k 1 @"} {
		var v value
		for _, word := range words {
			args := strings.Fields(write)
			args[slices.Index(args, "@")] = word
			p, err := parseExample(argsOf(args))
			noError(t, err)
			p.apply([]*value{&v}, nil)
			v.encode()
		}
		values = append(values, value{exists: true, data: v.data, format: v.format})
	}
	return append(values, value{exists: true, data: []byte("1"), ttl: time.Minute})
}

func parseExample(args [][]byte) (plan, error) {
	cmd, err := allCommands().find(args)
	if err != nil {
		return plan{}, err
	}
	keys, err := cmd.storedKeys(0, args)
	if err != nil {
		return plan{}, err
	}
	return cmd.parse(invocation{args: args, maxValue: 8 << 20}, keys)
}

// trials yields each valid variant on each stored value: once in all its keys, and once only in the first.
func trials(t *testing.T, examples [][]string) iter.Seq[trial] {
	return func(yield func(trial) bool) {
		for _, words := range variants(examples) {
			args := argsOf(words)
			p, err := parseExample(args)
			if err != nil {
				continue
			}

			for _, stored := range storedValues(t, words) {
				for _, filled := range slices.Compact([]int{1, len(p.keys)}) {
					values, _ := newCopies(p.keys)
					for _, v := range values[:filled] {
						stored.key = v.key
						*v = stored
						v.data = slices.Clip(bytes.Clone(stored.data))
					}
					if !yield(trial{plan: p, text: strings.Join(words, " "), args: args, values: values}) {
						return
					}
				}
			}
		}
	}
}

// apply runs the command as a job does.
func (tr *trial) apply(values []*value) resp.Reply {
	defer encodeAll(values)
	return tr.plan.apply(values, nil)
}

// run returns the reply, and whether any value differs afterwards.
func (tr *trial) run() (reply resp.Reply, hasChanged bool) {
	var before []value
	for _, v := range tr.values {
		snapshot := *v
		snapshot.data = bytes.Clone(v.data)
		before = append(before, snapshot)
	}
	reply = tr.apply(tr.values)
	return reply, !slices.EqualFunc(before, tr.values, func(a value, b *value) bool { return a.equals(b) })
}

// Without such an example, the other tests would pass without reaching the command's code.
func TestEachCommandHasWorkingExample(t *testing.T) {
	t.Parallel()
	for cmd, examples := range examples(t) {
		mustChange := cmd.flags&writes != 0 && cmd.name != "hgetex" // fields have no TTL that HGETEX could change
		works := false
		for tr := range trials(t, examples) {
			reply, hasChanged := tr.run()
			works = !reply.IsError() && (hasChanged || !mustChange)
			if works {
				break
			}
		}
		if !works {
			t.Errorf("%s: add an example that succeeds to dataplane/testdata/redis_commands.txt; a write must change a value", cmd.name)
		}
	}
}

// The bytes of a value belong to the memtable, and the arguments are used again after a conflict.
func TestCommandsLeaveSharedBytesUnchanged(t *testing.T) {
	t.Parallel()
	for _, examples := range examples(t) {
		for tr := range trials(t, examples) {
			shared := slices.Clone(tr.args)
			for _, v := range tr.values {
				shared = append(shared, v.data)
			}
			before := bytes.Join(shared, nil)
			tr.apply(tr.values)
			if !bytes.Equal(before, bytes.Join(shared, nil)) {
				t.Errorf("%s modifies a stored value or an argument in place; change a copy", tr.text)
				break
			}
		}
	}
}

// allocatedBy counts the bytes of all goroutines, so a test that calls it cannot be parallel.
func allocatedBy(f func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}

func TestCommandsDeclareTheirMemory(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // each measurement stops the world, which is slow with more
	for _, examples := range examples(t) {
		for tr := range trials(t, examples) {
			reserved := 2 * (dataBytes(tr.values) + tr.growth + tr.decodingBytes(tr.values))
			allocated := allocatedBy(func() { tr.apply(tr.values) })
			if allocated > reserved+maxConnectionBytes {
				t.Errorf("%s allocates %d bytes, but its job reserves %d; set plan.growth", tr.text, allocated, reserved)
				break
			}
		}
	}
}

func (v *value) equals(other *value) bool {
	hasSameMetadata := v.exists == other.exists && v.ttl == other.ttl && v.format == other.format
	return hasSameMetadata && v.hasSameData(other)
}

// hasSameData compares two states of a value. Comparing only their data would miss the changes of a decoded collection.
func (v *value) hasSameData(other *value) bool {
	return v.changes == other.changes && bytes.Equal(v.data, other.data)
}
