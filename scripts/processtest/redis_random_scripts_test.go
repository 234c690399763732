package processtest

import (
	"crypto/sha1" //nolint:gosec // Redis names scripts by this digest
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"
)

// wrappers are scripts that run ARGV as a command, and return its reply.
var wrappers = []string{
	`return redis.call(unpack(ARGV))`,
	`return redis.pcall(unpack(ARGV))`,
	`redis.setresp(3) return redis.pcall(unpack(ARGV))`,
	`return redis.pcall(unpack(cjson.decode(cjson.encode(ARGV))))`,
	`return server.pcall(cmsgpack.unpack(cmsgpack.pack(unpack(ARGV))))`,
	`local ok, r = pcall(redis.call, unpack(ARGV)) if ok then return r end return redis.error_reply(r)`,
}

// failingWrappers run ARGV as a command and then fail, so that only later commands show the effect.
var failingWrappers = []string{
	`redis.pcall(unpack(ARGV)) return redis.error_reply('LATE failure')`,
	`redis.pcall(unpack(ARGV)) error('late failure')`,
	`redis.pcall(unpack(ARGV)) redis.call('GET')`,
}

const constantScript = `return {1, "two", 3.5, true, false}`

func digestOf(script string) string {
	return fmt.Sprintf("%x", sha1.Sum([]byte(script))) //nolint:gosec // Redis identifies scripts by their SHA-1
}

func loadScripts() (steps []step) {
	for _, script := range slices.Concat([]string{constantScript}, wrappers, failingWrappers) {
		steps = append(steps, plain("SCRIPT", "LOAD", script))
	}
	return steps
}

// wrap returns a script that runs a command.
func (g *randomCommands) wrap(command []string) step {
	keys := keysOf(command)
	name := g.pick("EVAL", "EVAL", "EVAL", "EVALSHA", "EVALSHA", "EVALSHA", "EVAL_RO", "EVALSHA_RO")
	script := g.pick(wrappers...)
	if g.oneIn(4) && command[0] != "SPOP" { // the check of SPOP needs its reply
		script = g.pick(failingWrappers...)
	}
	if name == "EVALSHA" || name == "EVALSHA_RO" {
		script = digestOf(script)
	}
	return step{args: slices.Concat([]string{name, script, fmt.Sprint(len(keys))}, keys, command), command: command}
}

// keysOf returns the arguments of a command that can be keys.
func keysOf(command []string) []string {
	return slices.DeleteFunc(slices.Clone(command[1:]), func(arg string) bool { return !canBeKey[arg] })
}

var canBeKey = func() map[string]bool {
	all := map[string]bool{}
	for _, keys := range keysByType {
		for _, key := range slices.Concat(keys, wrongWords) {
			all[key] = true
		}
	}
	return all
}()

// The interpreter's unit tests compare against recorded replies. This test checks that the recordings match both a real
// node and Redis 7.0, whose version of Lua Holdfast implements.
func TestRecordedScriptsEqualThoseOfRedis(t *testing.T) {
	t.Parallel()
	plainOnly(t)
	redis := startRedis(t)
	conns := []comparedConn{dialCompared(t, startComparedNode(t))}
	if isAMD64 {
		conns = append(conns, redis.comparedConn)
	}

	file, err := os.ReadFile("../../dataplane/internal/api/redis/interpreter/testdata/scripts.txt")
	must(t, err)

	recording := regexp.MustCompile(`(.*)\n  -> (.*)`)
	for _, match := range recording.FindAllStringSubmatch(string(file), -1) {
		script := match[1]
		want := match[2]
		for _, conn := range conns {
			if got := conn.ask("EVAL", script, "0"); got.String() != want {
				t.Errorf("%s at %s: got %s, want %s", script, conn.RemoteAddr(), got, want)
			}
		}
	}
}
