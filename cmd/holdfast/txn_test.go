package main

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

func TestRouteOfTransaction(t *testing.T) {
	t.Parallel()
	for route, want := range map[string]string{
		"n1 (driver) > n2 (partition-3), n3 (partition-9)": "driven by n1; ran on n2 (partition-3), n3 (partition-9); partition-9 is the home",
		"n1 > n2 (primary) > n3":                           "stored on n2 and n3",
		"n1 > n2 (primary)":                                "ran on n2 (partition-9)",
		"":                                                 "received by n1; 0.0 ms",
	} {
		if got := explainTransaction(client.ResponseInfo{Node: "n1", Partition: "partition-9", Route: route}); !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", route, got, want)
		}
	}
}
