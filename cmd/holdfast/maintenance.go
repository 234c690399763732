package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// nodeSetFlags select the nodes that a command asks.
type nodeSetFlags struct {
	Server  []string      `placeholder:"URL" env:"HOLDFAST_SERVER" each:"" default:"127.0.0.1:7070" help:"Nodes to ask. compact and quarantine empty work only on the node's own machine."`
	All     bool          `env:"-" help:"Ask every node of the cluster."`
	Timeout time.Duration `placeholder:"DURATION" default:"30m" help:"Longest wait for all nodes together."`
	outputFlags
	credentialFlags
}

const (
	// compactPollInterval is the time between two requests for the progress of a compaction.
	compactPollInterval = 200 * time.Millisecond
	// nodeTimeout is the longest wait for one response of a node.
	nodeTimeout = 10 * time.Second
)

// nodes returns the URLs of the nodes.
func (f nodeSetFlags) nodes(ctx context.Context) ([]string, error) {
	asked := serverFlags{Server: f.Server, Timeout: min(f.Timeout, nodeTimeout)}
	if f.All {
		nodes, err := queryCluster(ctx, asked, (*client.Client).Nodes)
		if err != nil {
			return nil, err
		}
		var servers []string
		slices.SortFunc(nodes.Nodes, compareNodes)
		for _, n := range nodes.Nodes {
			servers = append(servers, asked.sameScheme(n.HTTPAddr))
		}
		asked.Server = servers
	}
	return asked.urls(ctx)
}

// requestNode sends a node a request without a body, and decodes the response. It returns the node's
// ID.
func requestNode(ctx context.Context, method, address string, into any) (id string, err error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	header, err := ask(ctx, method, address, into)
	if header != nil && header.Get(nodeHeader) == "" {
		return "", fmt.Errorf("%s is not a data node; name one with --server", address)
	}
	return header.Get(nodeHeader), err
}

// forEachNode calls request with each node, and print with the node's ID and its response. With --json,
// it prints all responses itself. It returns the errors of nodes that failed after it has asked all.
func forEachNode[T any](ctx context.Context, t *terminal, f nodeSetFlags, servers []string, request func(ctx context.Context, server string) (id string, response T, err error), print func(id string, response T) error) error {
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	responses := map[string]T{}
	errs := []error{}
	for _, server := range servers {
		id, response, err := request(ctx, server)
		switch {
		case err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", server, err))
		case f.JSON:
			responses[id] = response
		default:
			if err := print(id, response); err != nil {
				return err
			}
		}
	}
	if f.JSON {
		if err := printJSON(t.out, map[string]any{"nodes": responses}); err != nil {
			return err
		}
	}
	if len(errs) > 0 {
		return exitError{errors.Join(errs...), exitNotApplied}
	}
	return nil
}

type compactCommand struct{ nodeSetFlags }

// Run starts the compaction on all nodes, and waits until it ends.
func (c *compactCommand) Run(ctx context.Context, t *terminal) error {
	servers, err := c.nodes(ctx)
	if err != nil {
		return err
	}
	failures := map[string]error{}
	for _, server := range servers {
		_, failures[server] = requestNode(ctx, http.MethodPost, server+"/v1/compact", nil)
	}
	return forEachNode(ctx, t, c.nodeSetFlags, servers, func(ctx context.Context, server string) (id string, status dataplane.CompactionStatus, err error) {
		if err := failures[server]; err != nil {
			return "", status, err
		}
		return waitForCompaction(ctx, server)
	}, func(id string, status dataplane.CompactionStatus) error {
		_, err := fmt.Fprintf(t.out, "%s: %s\n", id, compactionSummary(status))
		return err
	})
}

// waitForCompaction waits until a node's compaction ends.
func waitForCompaction(ctx context.Context, server string) (id string, status dataplane.CompactionStatus, err error) {
	for {
		id, err = requestNode(ctx, http.MethodGet, server+"/v1/compact", &status)
		switch {
		case err != nil || (status.Number > 0 && !status.Running):
			return id, status, err
		case status.Number == 0:
			return id, status, errors.New("the node restarted; run holdfast compact again")
		}
		if !wait.Sleep(ctx, compactPollInterval) {
			return id, status, fmt.Errorf("%d of %d files compacted; the node continues: %w", status.Files, status.Candidates, ctx.Err())
		}
	}
}

func compactionSummary(c dataplane.CompactionStatus) string {
	text := "nothing to compact"
	if c.Files > 0 {
		text = fmt.Sprintf("freed %v: compacted %s from %v to %v", byteSize(max(0, c.BytesBefore-c.BytesAfter)), plural(c.Files, "file", "files"), byteSize(c.BytesBefore), byteSize(c.BytesAfter))
	}
	if c.Skipped > 0 {
		text += fmt.Sprintf("; skipped %s, for lack of disk space or after an error: see the node's log", plural(c.Skipped, "file", "files"))
	}
	return text
}

type quarantineCommand struct {
	List  quarantineListCommand  `cmd:"" default:"withargs" help:"List the quarantined files of corrupt and preserved replicas."`
	Empty quarantineEmptyCommand `cmd:"" help:"Delete the quarantined files of partitions that have all replicas in sync."`
}

// quarantineResponse is the body of a node's response.
type quarantineResponse struct {
	Files []dataplane.QuarantinedFile `json:"files"`
	Bytes int64                       `json:"bytes"`
}

// askQuarantines sends each node a request about its quarantine. See forEachNode.
func (f nodeSetFlags) askQuarantines(ctx context.Context, t *terminal, method, path string, print func(id string, q quarantineResponse) error) error {
	servers, err := f.nodes(ctx)
	if err != nil {
		return err
	}
	return forEachNode(ctx, t, f, servers, func(ctx context.Context, server string) (id string, q quarantineResponse, err error) {
		id, err = requestNode(ctx, method, server+path, &q)
		return id, q, err
	}, print)
}

type quarantineListCommand struct{ nodeSetFlags }

// Run lists the files.
func (c *quarantineListCommand) Run(ctx context.Context, t *terminal) error {
	rows := table{{"NODE", "PARTITION", "SIZE", "MODIFIED", "DELETION", "FILE IN THE DATA DIRECTORY"}}
	responses := 0
	err := c.askQuarantines(ctx, t, http.MethodGet, "/v1/quarantine", func(id string, q quarantineResponse) error {
		responses++
		for _, f := range q.Files {
			deletion := "automatic"
			if f.Preserved {
				deletion = "manual"
			}
			rows.add(id, f.Partition, byteSize(f.Bytes), f.Modified.UTC().Format(time.DateTime), deletion, f.Path)
		}
		return nil
	})
	if responses == 0 { // all nodes have failed, or the output is JSON
		return err
	}
	return errors.Join(err, rows.print(t.out))
}

type quarantineEmptyCommand struct{ nodeSetFlags }

// Run deletes the files.
func (c *quarantineEmptyCommand) Run(ctx context.Context, t *terminal) error {
	return c.askQuarantines(ctx, t, http.MethodPost, "/v1/quarantine/empty", func(id string, q quarantineResponse) error {
		_, err := fmt.Fprintf(t.out, "%s: deleted %s, %v\n", id, plural(len(q.Files), "file", "files"), byteSize(q.Bytes))
		return err
	})
}
