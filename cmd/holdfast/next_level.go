//go:build nextlevel

package main

import "github.com/holdfast-io/holdfast/partition"

// With the build tag nextlevel, the program stands for the next release in tests of upgrades.
func init() { partition.EnableTrialLevel() }
