package processtest

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"testing"
)

// wrappers are scripts that run ARGV as a command, and return its reply. None fails after a write, because only
// Holdfast would undo that.
var wrappers = []string{
	`return redis.call(unpack(ARGV))`,
	`return redis.pcall(unpack(ARGV))`,
	`redis.setresp(3) return redis.pcall(unpack(ARGV))`,
	`return redis.pcall(unpack(cjson.decode(cjson.encode(ARGV))))`,
	`local ok, r = pcall(redis.call, unpack(ARGV)) if ok then return r end return redis.error_reply(r)`,
}

// calculations are scripts for two arguments that may be numbers. Adding 0 avoids -0, which only Redis can compute.
var calculations = []string{
	`return {tostring(tonumber(ARGV[1])), (pcall(function() return ARGV[1] + ARGV[2] end))}`,
	`local n = (tonumber(ARGV[2]) or 1) / 7 + 0 return {n, n .. "", cjson.encode({n}), string.format("%g %.3f", n, n), redis.call("echo", n)}`,
	`local n = (tonumber(ARGV[2]) or 1) % 1024 % 7 - 3 return {ARGV[1]:sub(n), ARGV[1]:sub(1, n), ARGV[1]:rep(n), ARGV[1]:find("%d+", n)}`,
}

// script returns an EVAL that declares all keys of one slot.
func (g *randomCommands) script() []string {
	if g.IntN(4) == 0 {
		return append([]string{"EVAL", g.pick(calculations...), "0"}, g.expand("float integer", nil)...)
	}
	declared := []string{g.pick("EVAL", "EVAL", "EVAL", "EVAL_RO"), g.pick(wrappers...), fmt.Sprint(len(keysOfOneSlot))}
	return slices.Concat(declared, keysOfOneSlot, g.expand(g.pick(formsWithKeys...), keysOfOneSlot))
}

// unwrap returns the command that a wrapper runs, and other commands as they are.
func unwrap(command []string) []string {
	if len(command) > 1 && slices.Contains(wrappers, command[1]) {
		return command[3+len(keysOfOneSlot):]
	}
	return command
}

// comparesScripts is false where Redis converts large numbers to other integers.
const comparesScripts = runtime.GOARCH == "amd64"

// checkRecordedScripts checks the replies that the interpreter's tests expect.
func checkRecordedScripts(t *testing.T, conn comparedConn) {
	t.Helper()
	file, err := os.ReadFile("../../dataplane/internal/api/redis/interpreter/testdata/scripts.txt")
	must(t, err)
	for _, test := range regexp.MustCompile(`(.*)\n  -> (.*)`).FindAllStringSubmatch(string(file), -1) {
		if got := conn.pipeline([]string{"EVAL", test[1], "0"})[0]; got.String() != test[2] {
			t.Errorf("%s at %s: got %s, want %s", test[1], conn.RemoteAddr(), got, test[2])
		}
	}
}
