//go:build nextclusterversion

package main

import "github.com/holdfast-io/holdfast/partition"

// With the build tag nextclusterversion, the binary simulates the next release in upgrade tests.
func init() { partition.EnableTrialClusterVersion() }
