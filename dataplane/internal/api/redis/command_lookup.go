package redis

import (
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

// maxCommandName exceeds the length of every command's name, including its subcommand.
const maxCommandName = 40

// commandTable maps names to commands and subcommands. It is immutable.
type commandTable map[string]*command

func newCommandTable() commandTable {
	t := commandTable{}
	for group, commands := range commandGroups() {
		for _, cmd := range commands {
			cmd.group = group
			t[cmd.name] = cmd
			if parent, _, ok := strings.Cut(cmd.name, "|"); ok {
				t[parent].subcommands = append(t[parent].subcommands, cmd)
			}
		}
	}
	return t
}

// appendLower appends an argument in lower case, truncating it if it is too long to be one of a name's two words.
func appendLower(name, arg []byte) []byte {
	for _, c := range arg[:min(len(arg), maxCommandName/2)] {
		name = append(name, lower(c))
	}
	return name
}

// find returns the command that the arguments name, and checks its arity.
func (t commandTable) find(args [][]byte) (*command, error) {
	cmd, err := t.lookUp(args)
	if err != nil {
		return nil, err
	}
	if !cmd.acceptsArity(len(args)) {
		return nil, wrongArity(cmd.name)
	}
	return cmd, nil
}

// lookUp returns the command or subcommand that the arguments name.
func (t commandTable) lookUp(args [][]byte) (*command, error) {
	name := appendLower(make([]byte, 0, maxCommandName+1), args[0])
	cmd := t[string(name)]
	if cmd == nil || slices.Contains(name, '|') { // only the table spells a subcommand as "client|id"
		return nil, unknownCommand(args[:1], string(name))
	}

	if cmd.subcommands != nil && len(args) > 1 {
		name = appendLower(append(name, '|'), args[1])
		if cmd = t[string(name)]; cmd == nil {
			return nil, unknownCommand(args[:2], string(name))
		}
	}
	return cmd, nil
}

// acceptsArity reports whether the command takes n arguments, including its name.
func (cmd *command) acceptsArity(n int) bool {
	if cmd.arity > 0 {
		return n == cmd.arity
	}
	return n >= -cmd.arity
}

// nameOf returns the name of a command for the metrics. args may be incomplete.
func (t commandTable) nameOf(args [][]byte) string {
	if len(args) > 0 {
		if cmd, err := t.lookUp(args); err == nil {
			return cmd.name
		}
	}
	return status.OtherCommand
}

func wrongArity(name string) replyError {
	return replyError("ERR wrong number of arguments for '" + name + "' command")
}

// keysOf returns the keys among a command's arguments. If their declared number is wrong, it returns none and leaves
// the error to the parser.
func (cmd *command) keysOf(args [][]byte) [][]byte {
	if cmd.keys.countAt > 0 {
		return cmd.keys.countedKeys(args)
	}

	if cmd.keys.hasStore {
		if q, _ := parseSort(cmd.name, args); q.stores() { // planSort reports the error
			return [][]byte{args[1], args[q.targetAt]}
		}
	}

	keys := args[cmd.keys.first:]
	if cmd.keys.last > 0 {
		keys = args[cmd.keys.first : cmd.keys.last+1]
	}
	return everyNth(keys, max(1, cmd.keys.step))
}

// countedKeys implements keysOf for a command in which an argument declares the number of keys.
func (k keyRange) countedKeys(args [][]byte) [][]byte {
	step := max(1, k.step)
	rest := args[k.countAt+1:]
	count, ok := resp.ParseInt(args[k.countAt])
	if !ok || count < 1 || count > int64(len(rest)/step) {
		return nil
	}

	fixed := args[1 : 1+k.last] // for example, the destination of ZUNIONSTORE
	counted := everyNth(rest[:int(count)*step], step)
	return slices.Concat(fixed, counted)
}

func everyNth(args [][]byte, step int) [][]byte {
	if step == 1 {
		return slices.Clip(args)
	}
	var stepped [][]byte
	for i := 0; i < len(args); i += step {
		stepped = append(stepped, args[i])
	}
	return stepped
}
