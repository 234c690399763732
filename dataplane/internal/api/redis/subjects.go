package redis

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// errSubjectAtClusterPort rejects signed tokens at the ClusterPort, whose redirections reveal the nodes' addresses.
const errSubjectAtClusterPort replyError = "NOPERM signed tokens are not accepted at the Redis Cluster port; " +
	"use the node's other Redis port"

// subjectCommands lists the commands without keys that are open to signed tokens. The others, such as INFO and
// CLIENT INFO, describe the node or the cluster.
var subjectCommands = []string{
	"ping", "echo", "time", "select", "wait", "waitaof",
	"multi", "exec", "discard", "unwatch", "script|load", "script|exists",
	"client|id", "client|getname", "client|setname", "client|setinfo",
	"command", "command|count", "command|docs", "command|getkeys", "command|info",
}

// isOpenToSubjects reports whether a caller with a signed token may send the command.
func (cmd *command) isOpenToSubjects() bool {
	return cmd.usesData() || slices.Contains(subjectCommands, cmd.name)
}

// withoutReason removes the reason for an outage from an error, because it can contain the address of a server.
func withoutReason(err error) error {
	switch request.KindOf(err) {
	case request.KindUnavailable:
		return request.ErrUnavailable
	case request.KindOutcomeUnknown:
		return request.ErrOutcomeUnknown
	default:
		return err
	}
}
