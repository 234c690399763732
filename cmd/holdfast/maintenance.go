package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
)

// nodeSetFlags are the flags of commands that address each of several nodes.
type nodeSetFlags struct {
	Server  []string      `placeholder:"URL" env:"HOLDFAST_SERVER" each:"" default:"127.0.0.1:7070" help:"Addresses of the nodes. The commands compact and quarantine empty must run on the node's own machine."`
	All     bool          `env:"-" help:"Run on every node of the cluster."`
	Timeout time.Duration `placeholder:"DURATION" default:"30m" help:"Maximum total time to wait for the nodes."`
	outputFlags
	credentialFlags
}

// nodeTimeout limits the wait for a single response from a node.
const nodeTimeout = 10 * time.Second

func (f nodeSetFlags) endpoints() ([]string, time.Duration) {
	return f.Server, min(f.Timeout, nodeTimeout)
}

// nodes returns the nodes that the flags select.
func (f nodeSetFlags) nodes(ctx context.Context, cluster *admin.Client) ([]*admin.Server, error) {
	if f.All {
		return cluster.AllNodes(ctx)
	}
	return cluster.Servers(), nil
}

// forEachNode sends a request to each node in turn and passes the response to show. With --json, it prints all
// responses as one list instead. A node that fails does not stop the others; the errors are returned at the end.
//
// request takes the server before the context, so that a method expression of admin.Server can be passed.
func forEachNode[T any](
	ctx context.Context, t *terminal, f nodeSetFlags, nodes []*admin.Server,
	request func(*admin.Server, context.Context) (partition.NodeID, T, error),
	show func(partition.NodeID, T) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()

	responses := []map[string]any{} // an empty list must not appear as null in JSON
	var errs []error
	for _, node := range nodes {
		id, response, err := request(node, ctx)
		switch {
		case err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", node.URL(), err))
		case f.JSON:
			fields, err := withNodeID(id, response)
			if err != nil {
				return err
			}
			responses = append(responses, fields)
		default:
			if err := show(id, response); err != nil {
				return err
			}
		}
	}

	if f.JSON {
		if err := printJSON(t.out, map[string]any{"nodes": responses}); err != nil {
			return err
		}
	}

	switch err := errors.Join(errs...); {
	case err == nil:
		return nil
	case isInvalidRequest(err): // a retry would fail at that node again
		return usageError(err)
	default:
		return exitError{err, exitNotApplied}
	}
}

// withNodeID returns the JSON fields of a node's response, together with the "id" that other lists of nodes contain.
func withNodeID(id partition.NodeID, response any) (map[string]any, error) {
	text, err := json.Marshal(response)
	if err != nil {
		return nil, err
	}

	fields := map[string]any{"id": id}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	err = decoder.Decode(&fields)
	return fields, err
}

type compactCommand struct{ nodeSetFlags }

// Run starts the compaction on all nodes, and waits until it ends.
func (c *compactCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	nodes, err := c.nodes(ctx, cluster)
	if err != nil {
		return err
	}

	// Start all compactions before waiting for any, so that they run in parallel.
	startErrs := map[*admin.Server]error{}
	for _, node := range nodes {
		startErrs[node] = node.StartCompaction(ctx)
	}

	await := func(node *admin.Server, ctx context.Context) (partition.NodeID, *adminjson.CompactionStatus, error) {
		if err := startErrs[node]; err != nil {
			return "", nil, err
		}
		return node.WaitCompacted(ctx)
	}
	show := func(id partition.NodeID, status *adminjson.CompactionStatus) error {
		_, err := fmt.Fprintf(t.out, "%s: %s\n", id, compactionSummary(status))
		return err
	}
	return forEachNode(ctx, t, c.nodeSetFlags, nodes, await, show)
}

func compactionSummary(c *adminjson.CompactionStatus) string {
	text := "nothing to compact"
	if c.Files > 0 {
		freed := byteSize(max(0, c.BytesBefore-c.BytesAfter))
		text = fmt.Sprintf("freed %v: compacted %s from %v to %v",
			freed, plural(c.Files, "file", "files"), byteSize(c.BytesBefore), byteSize(c.BytesAfter))
	}
	if c.Skipped > 0 {
		text += fmt.Sprintf("; skipped %s, for lack of disk space or after an error: see the node's log",
			plural(c.Skipped, "file", "files"))
	}
	return text
}

// The quarantine is the part of a node's data directory that keeps the files of corrupt replicas for inspection.
type quarantineCommand struct {
	List  quarantineListCommand  `cmd:"" default:"withargs" help:"List the quarantined files of corrupt and preserved replicas."`
	Empty quarantineEmptyCommand `cmd:"" help:"Delete the quarantined files of partitions whose replicas are all in sync."`
}

type quarantineListCommand struct{ nodeSetFlags }

// Run lists the files.
func (c *quarantineListCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	nodes, err := c.nodes(ctx, cluster)
	if err != nil {
		return err
	}

	rows := table{{"NODE", "PARTITION", "SIZE", "MODIFIED", "DELETION", "FILE IN THE DATA DIRECTORY"}}
	responses := 0
	addRows := func(id partition.NodeID, q *adminjson.Quarantine) error {
		responses++
		for _, f := range q.Files {
			deletion := "automatic"
			if f.Preserved {
				deletion = "manual"
			}
			rows.add(id, f.Partition, byteSize(f.Bytes), f.Modified.UTC().Format(time.DateTime), deletion, f.Path)
		}
		return nil
	}

	err = forEachNode(ctx, t, c.nodeSetFlags, nodes, (*admin.Server).Quarantine, addRows)
	if responses == 0 { // all nodes have failed, or the output is JSON
		return err
	}
	return errors.Join(err, rows.print(t.out))
}

type quarantineEmptyCommand struct{ nodeSetFlags }

// Run deletes the files.
func (c *quarantineEmptyCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	nodes, err := c.nodes(ctx, cluster)
	if err != nil {
		return err
	}

	empty := func(node *admin.Server, ctx context.Context) (partition.NodeID, *adminjson.Quarantine, error) {
		id, deleted, err := node.EmptyQuarantine(ctx)
		if err != nil {
			return "", nil, err
		}

		switch _, kept, err := node.Quarantine(ctx); {
		case err != nil:
			fmt.Fprintf(t.err, "Warning: the files that %s keeps could not be listed: %v\n", id, err)
		case len(kept.Files) > 0:
			fmt.Fprintf(t.err, "Warning: %s keeps %s, %v, of partitions whose replicas are not all in sync.\n",
				id, plural(len(kept.Files), "file", "files"), byteSize(kept.Bytes))
		}
		return id, deleted, nil
	}
	show := func(id partition.NodeID, deleted *adminjson.Quarantine) error {
		files := plural(len(deleted.Files), "file", "files")
		_, err := fmt.Fprintf(t.out, "%s: deleted %s, %v\n", id, files, byteSize(deleted.Bytes))
		return err
	}
	return forEachNode(ctx, t, c.nodeSetFlags, nodes, empty, show)
}
