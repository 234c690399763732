package redis

import (
	"cmp"
	"slices"
	"strings"
	"sync"
)

// Support describes whether a node can run a command.
type Support struct {
	IsSupported bool
	IsProbe     bool   // the command is missing, and its callers continue without it
	Feature     string // the missing feature, such as "streams"; "" for a single command
}

var allCommands = sync.OnceValue(newCommandTable)

// SupportOf looks up a command by the name that Redis uses in INFO commandstats, such as "get" or "client|tracking".
func SupportOf(name string) Support {
	var args [][]byte
	for word := range strings.SplitSeq(name, "|") {
		args = append(args, []byte(word))
	}
	if _, err := allCommands().lookUp(args); err == nil {
		return Support{IsSupported: true}
	}

	parent := string(args[0])
	feature := cmp.Or(featureOf[name], featureOf[parent])
	return Support{IsProbe: feature == "" && slices.Contains(probes, parent), Feature: feature}
}
