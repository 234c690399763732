package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
)

// readmeLines contains the Go code of the project's README.
//
//nolint:forbidigo // the lines stand for an application, which may print
func readmeLines(client *cluster.Client) {
	p, err := client.GetPartition("user:42")
	if err == nil && client.IsPrimary(p) {
		fmt.Println("primary of", p.ID)
	}

	client.OnPartitionChange(func(id string, from, to *cluster.Node) {
		fmt.Println(id, "is now on", to.ID)
	})
}

func TestReadmeShowsWorkingCode(t *testing.T) {
	t.Parallel()
	source, errSource := os.ReadFile("readme_test.go")
	page, errPage := os.ReadFile("../../README.md")
	if err := errors.Join(errSource, errPage); err != nil {
		t.Fatal(err)
	}

	_, shown, found := strings.Cut(string(page), "```go\n")
	shown, _, _ = strings.Cut(shown, "```")
	words := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	if !found || !strings.Contains(words(string(source)), "*cluster.Client) { "+words(shown)+" }") {
		t.Errorf("the Go code in README.md differs from the body of readmeLines:\n%s", shown)
	}

	coordinators := startCoordinators()
	defer coordinators.stop()
	client := coordinators.join("node-1")
	defer client.Close(context.Background())
	lookup(client, "user:42") // lookup waits for the first placement
	readmeLines(client)
}
