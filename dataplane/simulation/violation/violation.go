// Package violation names the kinds of failure that the simulator, the random walk and the simulation of the cluster
// library detect. scripts/simulate uses them to tell whether the absence of a rule has caused the harm that the rule
// prevents.
//
// This package is not a supported API: it may change in any release.
package violation

import (
	"errors"
	"fmt"
	"os"
	"strings"
)

// Kind is a kind of violation. Each kind is one bit, so a Kind can also be a set of them.
type Kind uint32

// The kinds of violation.
const (
	LostWrite       Kind = 1 << iota // a committed entry is missing from a disk that must have it
	Divergence                       // replicas apply different entries, or reach different states
	StaleRead                        // a replica returns, or would return, a value that has been replaced
	DirtyRead                        // a response shows something that is not committed
	WrongResult                      // no serial order of the requests gives this result
	TornTransaction                  // a transaction takes effect in part, or its partitions disagree about its outcome
	LostLock                         // a replica's locks and commit records differ from those in its state
	Duplicate                        // a request is applied twice
	FalseRejection                   // a request is applied, although its client was told otherwise
	ReplicaCount                     // a response counts replicas that lack its entry
	Expiry                           // a value expires early or late, or logged time goes back
	Fencing                          // two processes act as one node or owner, or a write passes a fence
	Backup                           // a backup is not the state at one point in time
	TornList                         // a list is not the state at one point in time
	Watch                            // a watch misses, repeats or invents a change
	CorruptCopy                      // a corrupt copy stays in use, or the evidence of its corruption is not durable
	FalseCorruption                  // an intact copy is treated as corrupt
	Unavailable                      // the cluster does not serve or repair itself after the faults
	LeftoverLock                     // a lock or a commit record stays longer than it must
	Placement                        // replicas share a machine or a zone without need
	InvalidMap                       // the map, or a change of it, breaks an invariant
	Coordinators                     // the coordinators' logs or states differ
	AdminCommand                     // an admin command has another effect than the operator has asked for
	ClusterVersion                   // a process writes or receives a format too early
	Limit                            // memory or messages exceed their bound
	Internal                         // a panic, an encoding error, or another failure that no rule is meant to prevent

	All = Internal<<1 - 1
)

var codes = map[Kind]string{
	LostWrite:       "lost-write",
	Divergence:      "divergence",
	StaleRead:       "stale-read",
	DirtyRead:       "dirty-read",
	WrongResult:     "wrong-result",
	TornTransaction: "torn-transaction",
	LostLock:        "lost-lock",
	Duplicate:       "duplicate",
	FalseRejection:  "false-rejection",
	ReplicaCount:    "replica-count",
	Expiry:          "expiry",
	Fencing:         "fencing",
	Backup:          "backup",
	TornList:        "torn-list",
	Watch:           "watch",
	CorruptCopy:     "corrupt-copy",
	FalseCorruption: "false-corruption",
	Unavailable:     "unavailable",
	LeftoverLock:    "leftover-lock",
	Placement:       "placement",
	InvalidMap:      "invalid-map",
	Coordinators:    "coordinators",
	AdminCommand:    "admin-command",
	ClusterVersion:  "cluster-version",
	Limit:           "limit",
	Internal:        "internal",
}

// String returns the code of each kind in brackets, as in "[lost-write]". Every reported failure contains its code.
func (k Kind) String() string {
	var b strings.Builder
	for kind := Kind(1); kind <= Internal; kind <<= 1 {
		if k&kind != 0 {
			b.WriteString("[" + codes[kind] + "]")
		}
	}
	return b.String()
}

// Parse returns the kinds whose codes occur in a text, such as the output of another process.
func Parse(text string) Kind {
	var found Kind
	for kind := range codes {
		if strings.Contains(text, kind.String()) {
			found |= kind
		}
	}
	return found
}

// WantedVariable is the environment variable that limits a search to the kinds whose codes it contains.
const WantedVariable = "HOLDFAST_TEST_VIOLATIONS"

// Wanted returns the kinds that fail a search. The search continues with the next seed after any other violation.
func Wanted() Kind {
	if wanted := Parse(os.Getenv(WantedVariable)); wanted != 0 {
		return wanted
	}
	return All
}

// kindError is an error that carries its kind.
type kindError struct {
	error
	kind Kind
}

// Errorf returns an error from which Of recovers the kind. It serves checks that can find several kinds.
func (k Kind) Errorf(format string, args ...any) error {
	return kindError{fmt.Errorf(format, args...), k}
}

// Of returns the kind of an error from Errorf, and Internal for any other error.
func Of(err error) Kind {
	if e, ok := errors.AsType[kindError](err); ok {
		return e.kind
	}
	return Internal
}
