//go:build nextclusterversion

package main

import "github.com/holdfast-io/holdfast/partition"

// With the build tag nextclusterversion, the binary stands for the next release in tests of upgrades.
func init() { partition.EnableTrialClusterVersion() }
