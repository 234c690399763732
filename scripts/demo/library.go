package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

const (
	// libraryExample is the package of the server that docs/use/library.md shows.
	libraryExample = "coordinator/cluster/example/memory"
	libraryKeys    = 50
)

var hookLine = regexp.MustCompile(`OnPartitionChange: .*`)

// serverID names the library's servers s1, s2 and so on, to tell them from the data nodes.
func serverID(m *cluster.Member) string { return "s" + strings.TrimPrefix(m.Name, "n") }

// showLibrary runs a second cluster, whose servers are the given build of libraryExample.
func (d *demo) showLibrary(ctx context.Context, server string) error {
	d.title("Your own Go servers can form a cluster too, with the library.")
	say("Three servers, built from %s, start with one coordinator.", libraryExample)
	if d.Secure {
		say("This short example does not use TLS. docs/use/library.md shows how to add it.")
	}

	options := cluster.Options{
		Binary:           d.cluster.Options.Binary,
		Dir:              d.cluster.Options.Dir,
		Coordinators:     1,
		Partitions:       8,
		CoordinatorFlags: []string{"--application", "shop", "--ephemeral"},
		Server: func(m *cluster.Member, coordinators []string) []string {
			return []string{server, "-id", serverID(m), "-addr", m.HTTP, "-peer-addr", m.Peer, "-coordinators", coordinators[0]}
		},
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return cluster.Run(ctx, options, func(c *cluster.Cluster) error { return showHook(ctx, c) })
}

// showHook adds a server to a cluster with data, and prints what the server's OnPartitionChange hook logs.
func showHook(ctx context.Context, c *cluster.Cluster) error {
	if err := c.LiftThrottle(ctx); err != nil {
		return err
	}
	if err := useLibraryKeys(ctx, c, c.Nodes[0], http.MethodPut); err != nil {
		return err
	}

	say("The servers store %d keys in %d partitions. A fourth server joins, and its hook fires:", libraryKeys, c.Options.Partitions)
	joined, err := c.Join()
	if err != nil {
		return err
	}
	if err := c.Wait(ctx, "replicas are balanced", func(ctx context.Context) error { return c.Balanced(ctx, len(c.Nodes)) }); err != nil {
		return err
	}

	replicas, err := c.ReplicasPerNode(ctx)
	if err != nil {
		return err
	}
	log, err := os.ReadFile(joined.Log)
	if err != nil {
		return err
	}
	id := serverID(joined)
	calls := hookLine.FindAllString(string(log), -1)
	if want := replicas[partition.NodeID(id)]; len(calls) < want {
		return fmt.Errorf("%s received %d replicas, but logged %d calls of OnPartitionChange", id, want, len(calls))
	}
	quote(strings.Join(calls, "\n"))

	if err := useLibraryKeys(ctx, c, joined, http.MethodGet); err != nil {
		return err
	}
	say("All %d keys were read back through %s.", libraryKeys, id)
	return nil
}

// useLibraryKeys writes or reads all keys through one server. The value of each key is its path.
func useLibraryKeys(ctx context.Context, c *cluster.Cluster, at *cluster.Member, method string) error {
	// A server opens its HTTP port only after it has joined.
	err := c.Wait(ctx, "the server listens", func(ctx context.Context) error {
		_, err := at.Do(ctx, http.MethodGet, "/", "")
		return err
	})
	if err != nil {
		return err
	}

	for i := range libraryKeys {
		path := fmt.Sprintf("/kv/item:%d", i)
		body := ""
		wantStatus := http.StatusOK
		wantBody := path
		if method == http.MethodPut {
			body = path
			wantStatus = http.StatusNoContent
			wantBody = ""
		}

		got, err := at.Do(ctx, method, path, body)
		if err != nil {
			return err
		}
		if got.Status != wantStatus || got.Body != wantBody {
			return fmt.Errorf("%s %s: got %d %q, want %d %q", method, path, got.Status, got.Body, wantStatus, wantBody)
		}
	}
	return nil
}
