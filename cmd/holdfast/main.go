// Command holdfast runs Holdfast's servers, and it is the client for users and operators. This
// package parses command lines and prints results. The coordinator, the data node and the client
// are packages of their own. Each command is a type with a Run method; commands.go lists them.
package main

import "os"

func main() { os.Exit(run(os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
