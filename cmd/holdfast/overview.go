package main

import (
	"fmt"
	"io"
	"strings"
)

// overviewRow is a line of the overview: related commands, and what they do.
type overviewRow struct{ commands, purpose string }

// overview is the top-level help. It replaces kong's, which lists one command per line and fills several screens.
var overview = []struct {
	title string
	rows  []overviewRow
}{
	{"Servers", []overviewRow{
		{"dev", "Run a whole cluster in this process. Start here."},
		{"bundle", "Set up a secure cluster, or add a machine."},
		{"coordinator, node", "Run a coordinator or a data node."},
		{"wait-ready", "Wait until servers are in sync, ready or started."},
	}},
	{"Keys and values", []overviewRow{
		{"get, put, delete, touch", "Read, write or delete a key, or change its TTL."},
		{"list, watch", "List keys, or print their changes as they happen."},
		{"txn, lock", "Run a transaction, or a command under a lock."},
		{"export, import", "Export keys, or import them from a file or Redis."},
	}},
	{"State of the cluster", []overviewRow{
		{"status, events", "Show what needs attention, or what has happened."},
		{"nodes, partitions", "List the data nodes or the partitions."},
		{"locate", "Show the partition of a key, and its nodes."},
		{"debug", "Write an archive for a bug report."},
	}},
	{"Administration", []overviewRow{
		{"drain, undrain, remove", "Drain, reactivate or remove a node."},
		{"weight, settings", "Set a node's share, or the replication factor."},
		{"moves", "Show, limit, pause or cancel rebalancing."},
		{"coordinators", "List, bootstrap, add, remove or move coordinators."},
		{"cert, token, issuer", "Manage TLS and authentication."},
		{"user, role", "Manage permissions."},
		{"compact, quarantine", "Free disk space."},
		{"upgrade", "Finish an upgrade, or keep a rollback possible."},
		{"backup", "Create, schedule, verify or restore backups."},
		{"recover", "Recover from lost disks, nodes or coordinators."},
	}},
	{"Other", []overviewRow{
		{"help, version", "Show the help of a command, or the version."},
		{"completion", "Print a script that completes commands in a shell."},
	}},
}

// printOverview prints the commands and the exit codes.
func printOverview(w io.Writer, description string) error {
	var b strings.Builder
	fmt.Fprintf(&b, "Usage: holdfast <command> [flags]\n\n%s\n", description)
	for _, section := range overview {
		fmt.Fprintf(&b, "\n%s:\n", section.title)
		for _, row := range section.rows {
			fmt.Fprintf(&b, "  %-25s%s\n", row.commands, row.purpose)
		}
	}

	fmt.Fprintf(&b, "\n%s\n", exitHelp())
	b.WriteString("Run \"holdfast <command> --help\" for the flags and subcommands of a command.\n")
	_, err := io.WriteString(w, b.String())
	return err
}
