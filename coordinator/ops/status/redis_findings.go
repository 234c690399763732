package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

const (
	// MaxUnsupported limits Report.Unsupported.
	MaxUnsupported = 16
	// UnsupportedLifetime is how long a node reports a command after its last rejection.
	UnsupportedLifetime = 15 * time.Minute
	// OtherCommand stands for all names that Holdfast does not know. Such a name could be a key or a secret.
	OtherCommand = "other"
)

// UnsupportedReason explains why a Redis command failed with UNSUPPORTED.
type UnsupportedReason string

// The values of UnsupportedReason.
const (
	UnsupportedCommand  UnsupportedReason = "command"
	UnsupportedDatabase UnsupportedReason = "database"
	UnsupportedDisabled UnsupportedReason = "disabled"
	UnsupportedKey      UnsupportedReason = "undeclared-key"
	UnsupportedLimit    UnsupportedReason = "limit"
	UnsupportedNested   UnsupportedReason = "nested"
)

var unsupportedTexts = map[UnsupportedReason]string{
	UnsupportedCommand:  "Holdfast lacks the command",
	UnsupportedDatabase: "the client has named a database that is not available",
	UnsupportedDisabled: "the node's settings disable it",
	UnsupportedKey:      "its script has not declared the key",
	UnsupportedLimit:    "it exceeds a limit of Holdfast",
	UnsupportedNested:   "it cannot run in a transaction or a script",
}

// UnsupportedUse identifies a rejected Redis command and the role of the clients that send it.
type UnsupportedUse struct {
	Command string            `json:"command"` // in lower case, such as "client|tracking"
	Reason  UnsupportedReason `json:"reason"`
	Role    string            `json:"role,omitempty"` // empty without authorization, and before AUTH
}

// UnsupportedCount counts the rejections at a node. It restarts after UnsupportedLifetime without a rejection.
type UnsupportedCount struct {
	UnsupportedUse
	Count int `json:"count"`
}

func (u UnsupportedUse) commandName() string {
	if u.Command == OtherCommand {
		return "unknown commands"
	}
	return strings.ToUpper(strings.ReplaceAll(u.Command, "|", " "))
}

func (u UnsupportedUse) name() string {
	if u.Role == "" {
		return u.commandName()
	}
	return u.commandName() + " from role " + u.Role
}

func (u UnsupportedUse) describe(count int) string {
	reason := cmp.Or(unsupportedTexts[u.Reason], string(u.Reason))
	return fmt.Sprintf("%s of %s: %s.", plural(count, "rejection", "rejections"), u.name(), reason)
}

// checkUnsupportedCommands reports the unsupported commands that Redis clients send, the most frequent first.
func (d *diagnosis) checkUnsupportedCommands() {
	var nodes []partition.NodeID
	counts := map[UnsupportedUse]int{}
	for i := range d.out.Nodes {
		id := d.out.Nodes[i].ID
		if report := d.nodeReport(id); report != nil && len(report.Unsupported) > 0 {
			nodes = append(nodes, id)
			for _, u := range report.Unsupported {
				counts[u.UnsupportedUse] += u.Count
			}
		}
	}
	if len(nodes) == 0 {
		return
	}

	uses := slices.SortedFunc(maps.Keys(counts), func(a, b UnsupportedUse) int {
		return cmp.Or(
			cmp.Compare(counts[b], counts[a]),
			cmp.Compare(a.Command, b.Command),
			cmp.Compare(a.Role, b.Role),
			cmp.Compare(a.Reason, b.Reason),
		)
	})
	names := map[string]bool{}
	for _, u := range uses {
		names[u.name()] = true
	}

	d.add(Finding{
		Code:     "unsupported-commands",
		Severity: Info,
		Nodes:    nodes,
		Runbook:  "Redis commands are rejected",
		Title:    fmt.Sprintf("Redis clients get the error UNSUPPORTED for %s.", list(slices.Sorted(maps.Keys(names)))),
		Detail:   each(uses, func(u UnsupportedUse) string { return u.describe(counts[u]) }),
		ToDo: "Find the application, and change its settings or its commands. " +
			"The error message that it receives explains the details.",
		Wait: fmt.Sprintf("This note ends %s after the last rejection.", duration(UnsupportedLifetime)),
		Risk: "An application that ignores the error runs without its cache, lock or rate limit.",
	})
}
