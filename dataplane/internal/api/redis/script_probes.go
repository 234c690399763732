package redis

import (
	"errors"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

// Portable scripts probe for a command with pcall, and continue without it if it fails. That is safe unless the command
// would have read or changed data in Redis. Such a script would commit only part of its work, so it fails as a whole.

// onlyInRedisScripts lists the commands without data that a script may call in Redis, but not in Holdfast.
var onlyInRedisScripts = strings.Fields("asking cluster command info readonly readwrite wait waitaof")

// usesDataInScripts reports whether Redis would read or change data if a script called a command that Holdfast lacks.
func usesDataInScripts(name string) bool {
	switch featureOf[name] {
	case "pub/sub", "functions": // no subscriber can miss a message, and scripts cannot call functions
		return false
	case "": // the command belongs to no missing feature
		isOfModule := strings.Contains(name, ".")
		return isOfModule || slices.Contains([]string{"delex", "dump", "migrate", "restore"}, name)
	default:
		return true
	}
}

// unknown returns the reply for a command that Holdfast lacks. err is the error of its lookup.
func (s *scriptRun) unknown(args [][]byte, err error) resp.Reply {
	missing, ok := errors.AsType[unsupportedError](err)
	if !ok {
		missing = unsupported(status.UnsupportedCommand, strings.TrimPrefix(err.Error(), "ERR "))
	}
	missing.text = "Unknown Redis command called from script: " + missing.text

	isCaching := featureOf[missing.command] == "client-side caching" // a client would keep stale values
	if isCaching || usesDataInScripts(string(appendLower(nil, args[0]))) {
		return s.reject(missing)
	}
	return s.failProbe(args, missing)
}

// notAllowed returns the reply for a command that Holdfast runs only outside scripts.
func (s *scriptRun) notAllowed(cmd *command, args [][]byte) resp.Reply {
	text := "This Redis command is not allowed from script: '" + cmd.name + "'"
	switch parent, _, _ := strings.Cut(cmd.name, "|"); {
	case cmd.usesData() && cmd.keys == keyRange{}: // for example, KEYS or FLUSHDB
		return s.reject(unsupported(status.UnsupportedNested, text))
	case slices.Contains(onlyInRedisScripts, parent):
		return s.failProbe(args, unsupported(status.UnsupportedNested, text))
	default: // Redis rejects the command too
		return resp.Error("ERR " + text)
	}
}

// failProbe returns an error that counts as a rejection only if the script does not catch it.
func (s *scriptRun) failProbe(args [][]byte, e unsupportedError) resp.Reply {
	s.failedProbe = withCommand(e, s.limits.server.commands.nameOf(args))
	return e.reply()
}

// selectDatabase accepts only the script's own database, because the node has read the declared keys from that one.
func (s *scriptRun) selectDatabase(arg []byte) resp.Reply {
	switch n, err := parseInt(arg); {
	case err != nil:
		return replyFor(err)
	case n == int64(s.database):
		return resp.OK
	case s.port == ClusterPort:
		return resp.Error("ERR SELECT is not allowed in cluster mode")
	case n < 0:
		return resp.Error("ERR DB index is out of range")
	}
	return s.reject(errOtherDatabase)
}

// checkPermission serves redis.acl_check_cmd. A script knows only the permissions that were checked before it began.
func (s *scriptRun) checkPermission(args [][]byte) resp.Reply {
	cmd, err := s.limits.server.commands.find(args)
	if err != nil {
		return resp.Error("ERR Invalid command passed to redis.acl_check_cmd()")
	}

	if !s.isKnownToPermit(cmd, args) {
		const text = "acl_check_cmd knows only what the script may do with its declared keys"
		return s.failProbe(args, unsupported(status.UnsupportedKey, text))
	}
	return resp.OK
}

// isKnownToPermit reports whether the script certainly may run a command. That is so if the command uses no data, or
// uses only declared keys within the script's permissions.
func (s *scriptRun) isKnownToPermit(cmd *command, args [][]byte) bool {
	if cmd.plan == nil {
		return !cmd.usesData()
	}
	if cmd.flags&writes != 0 && s.verbs&access.Write == 0 {
		return false
	}

	keys, err := cmd.storedKeys(s.database, args)
	if err != nil {
		return false
	}
	isUndeclared := func(key []byte) bool { return s.drafts[string(key)] == nil }
	return !slices.ContainsFunc(keys, isUndeclared)
}
