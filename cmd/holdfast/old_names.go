package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// oldCommands maps each command that was removed after release 0.2.0 to its replacement. It also covers subcommands
// that users tend to type without their parent.
var oldCommands = map[string]string{
	"plan":           "is now: holdfast moves plan",
	"pause":          "is now: holdfast moves pause",
	"resume":         "is now: holdfast moves resume",
	"throttle":       "is now: holdfast moves throttle",
	"unsafe-recover": "is now: holdfast recover partition --allow-data-loss, with a partition or --all",
	"recover-map":    "is now: holdfast recover map",
	"accept-start":   "is now: holdfast recover node",
	"new-lineage":    "is now: holdfast recover lineage",
	"salvage":        "is now: holdfast recover salvage",
	"restore":        "is a subcommand: holdfast backup restore",
	"bootstrap":      "is a subcommand: holdfast coordinators bootstrap",
	"fork":           "was removed; for a test system, fill a new cluster with holdfast backup restore",

	"coordinators mark-restored": "was removed; start new coordinators with empty directories and --cluster-id, " +
		"then run holdfast recover map: " +
		`see the runbook "Most coordinators are lost" in docs/operate/runbooks.md`,
}

// checkOldName returns an error that names the replacement if the words begin with an old command.
func checkOldName(words []string) error {
	for old, advice := range oldCommands {
		name := strings.Fields(old)
		if len(words) >= len(name) && slices.Equal(name, words[:len(name)]) {
			return fmt.Errorf("%s %s", old, advice)
		}
	}
	return nil
}

// checkOldRecover returns an error for "holdfast recover" without a subcommand, which release 0.2.0 accepted.
func checkOldRecover(words []string) error {
	lacksSubcommand := len(words) == 1 || (len(words) > 1 && strings.HasPrefix(words[1], "-"))
	if lacksSubcommand && words[0] == "recover" {
		return errors.New("recover needs a subcommand: partition, map, node, lineage or salvage. " +
			"The former recover is now: holdfast recover partition, with a partition or --all")
	}
	return nil
}

// withoutConfigFlag strips a leading --config, which is the only flag that can precede the command.
func withoutConfigFlag(args []string) []string {
	switch {
	case len(args) > 1 && args[0] == "--config":
		return args[2:]
	case len(args) > 0 && strings.HasPrefix(args[0], "--config="):
		return args[1:]
	}
	return args
}
