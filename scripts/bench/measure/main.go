// Command measure starts clusters on this machine, sends requests to them, and prints
// what it measured. Each kind of measurement is a subcommand; make measure WHAT=ycsb runs one.
package main

import (
	"context"
	"os/exec"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
)

func main() {
	cli.Main("Measure clusters on this machine.", &struct {
		Builds buildsCommand `cmd:"" help:"Compare the CPU time of an operation in several builds, with an identical control."`
		Large  largeCommand  `cmd:"" help:"Restart, repair, grow, back up and restore a cluster with 20 million keys. Needs root."`
		YCSB   ycsbCommand   `cmd:"" help:"The YCSB workloads with more data than memory, on a simulated cloud VM. Needs root."`
	}{})
}

// versionOf returns the name and the version that a binary prints.
func versionOf(ctx context.Context, binary string) (string, error) {
	out, err := exec.CommandContext(ctx, binary, "--version").Output()
	version, _, _ := strings.Cut(string(out), ",")
	return version, err
}
