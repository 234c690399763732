// Command measure starts clusters on this machine, sends requests to them, and prints
// what it measured. Each kind of measurement is a subcommand; make measure WHAT=ycsb runs one.
package main

import "github.com/holdfast-io/holdfast/scripts/internal/cli"

func main() {
	cli.Main("Measure clusters on this machine.", &struct {
		Builds buildsCommand `cmd:"" help:"Compare the CPU time of an operation in several builds, with an identical control."`
		YCSB   ycsbCommand   `cmd:"" help:"The YCSB workloads with more data than memory, on a simulated cloud VM. Needs root."`
	}{})
}
