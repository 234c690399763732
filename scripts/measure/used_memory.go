package main

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strconv"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// memoryStats finds the live heap and the stacks, in bytes, in the text format of a heap profile.
var memoryStats = regexp.MustCompile(`(?m)^# (?:HeapAlloc = |Stack = )(\d+)`)

// usedMemory returns the memory that a node uses for heap and stacks, without garbage.
func usedMemory(ctx context.Context, node *cluster.Member) (sum int64, err error) {
	for range 4 { // unused stacks shrink in steps, one in each garbage collection
		response, err := node.Do(ctx, http.MethodGet, "/v1/debug/pprof/heap?gc=1&debug=1", "")
		if err != nil {
			return 0, err
		}
		stats := memoryStats.FindAllStringSubmatch(response.Body, -1)
		if len(stats) != 2 {
			return 0, fmt.Errorf("%s: the profile has no stats: status %d", node.Name, response.Status)
		}
		sum = 0
		for _, f := range stats {
			n, err := strconv.ParseInt(f[1], 10, 64)
			if err != nil {
				return 0, err
			}
			sum += n
		}
	}
	return sum, nil
}
