package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/access"
)

// answers are what the cluster of a release has answered. Archives have these types, so their fields stay.
type answers struct {
	Exchanges []exchange // each gets the same answer when it is repeated
	Cursor    string     // the cursor of a watch after the last write
}

// exchange is a request to the node, with its answer.
type exchange struct {
	Method, Path, Body string
	Headers            []string // names and values in turn
	Answer             string
}

func (e *exchange) send(ctx context.Context, node *cluster.Member) (answer string, err error) {
	r, err := node.Do(ctx, e.Method, e.Path, e.Body, e.Headers...)
	if err != nil {
		return "", err
	}
	if r.Status >= http.StatusBadRequest {
		if r.Status != http.StatusNotFound {
			return "", fmt.Errorf("%s %s: %d %s", e.Method, e.Path, r.Status, r.Body)
		}
		r.Body = "" // the text may change
	}
	return fmt.Sprintln(r.Status, r.Header.Get("ETag"), r.Header.Get("Holdfast-Expires-In") != "", r.Header.Get("Content-Type"), r.Body), nil
}

const (
	keys    = 60
	tokenID = "golden"
)

// withCluster runs a coordinator and a node on the directories in o.Data, and calls use when they serve.
func withCluster(ctx context.Context, o cluster.Options, use func(ctx context.Context, c *cluster.Cluster) error) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	o.Coordinators, o.Nodes, o.Partitions, o.Secure = 1, 1, 4, true // only a secure cluster has rights
	o.NodeFlags = []string{"--memtable-size", "256KiB", "--log-retention", "256KiB", "--disk-reserve", "1MiB", "--shutdown-delay", "0s"}
	c, err := cluster.New(o)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Start(); err != nil {
		return err
	}
	if err := c.Wait(ctx, "the node serves", func(ctx context.Context) error {
		err := c.Nodes[0].Get(ctx, "/syncz", nil)
		if err != nil { // a directory from an archive has had other addresses
			_ = c.Send(ctx, &cluster.AdminCommand{Path: "/v1/nodes/n1/accept-start"})
		}
		return err
	}); err != nil {
		return err
	}
	return errors.Join(use(ctx, c), c.UnexpectedExit())
}

// writeDirectories leaves the directories and a backup of a cluster in o.Data. They have rights, and values, expiries and remembered
// results both in the log and in the files of partitions.
func writeDirectories(ctx context.Context, o cluster.Options) (*answers, error) {
	var a answers
	err := withCluster(ctx, o, func(ctx context.Context, c *cluster.Cluster) (err error) {
		token := fmt.Sprintf(`{"id":%q,"role":"viewer","secret_sha256":%q}`, tokenID, strings.Repeat("ab", 32))
		if err := c.Send(ctx, &cluster.AdminCommand{Path: "/v1/tokens", Body: token}); err != nil {
			return err
		}
		for _, e := range requests() {
			if e.Answer, err = e.send(ctx, c.Nodes[0]); err != nil {
				return err
			}
			a.Exchanges = append(a.Exchanges, e)
			if e.Path == "/v1/kv/large" && e.Method == http.MethodPut {
				if err := awaitFiles(ctx, c); err != nil {
					return err
				}
			}
		}
		if err := backUp(ctx, c, "create", "--server", c.Nodes[0].HTTP); err != nil {
			return err
		}
		a.Cursor, err = watch(ctx, c.Nodes[0])
		return err
	})
	return &a, errors.Join(err, os.RemoveAll(filepath.Join(o.Data, "n1", "reserve"))) // the node creates it again
}

// requests returns writes with an Idempotency-Key, and then reads of all keys. The large value causes flushes.
func requests() (all []exchange) {
	write := func(method, path, body string, headers ...string) {
		all = append(all, exchange{Method: method, Path: path, Body: body, Headers: append(headers, "Idempotency-Key", fmt.Sprint("golden-", len(all)))})
	}
	for i := range keys {
		switch path := fmt.Sprint("/v1/kv/key-", i); i % 3 {
		case 0:
			write(http.MethodPut, path, fmt.Sprint("value ", i))
		case 1:
			write(http.MethodPut, path+"?ttl=24h", "{}", "Content-Type", "application/json") // logged time stands still in the archive
		default:
			write(http.MethodPut, path, "deleted")
			write(http.MethodDelete, path, "")
		}
		if i == keys/2 {
			write(http.MethodPut, "/v1/kv/large", strings.Repeat("x", 600<<10))
		}
	}
	for i := range keys {
		all = append(all, exchange{Method: http.MethodGet, Path: fmt.Sprint("/v1/kv/key-", i)})
	}
	return append(all, exchange{Method: http.MethodGet, Path: "/v1/kv/large"})
}

// awaitFiles waits until the node has flushed a partition.
func awaitFiles(ctx context.Context, c *cluster.Cluster) error {
	return c.Wait(ctx, "the node has flushed", func(ctx context.Context) error {
		metrics, err := c.Nodes[0].Metrics(ctx)
		if err == nil && metrics.Sum("holdfast_storage_flushes_total") == 0 {
			err = errors.New("no flush")
		}
		return err
	})
}

var cursorPattern = regexp.MustCompile(`"cursor":"([^"]+)"`)

// watch watches all keys, and returns the first cursor. It fails if the watch must begin again.
func watch(ctx context.Context, node *cluster.Member, after ...string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, node.URL()+"/v1/watch?prefix=key-", nil)
	if err != nil {
		return "", err
	}
	request.Header["Last-Event-Id"] = after
	response, err := node.HTTPClient().Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	lines := bufio.NewScanner(response.Body)
	for response.StatusCode == http.StatusOK && lines.Scan() && !strings.Contains(lines.Text(), `"resync"`) {
		if m := cursorPattern.FindStringSubmatch(lines.Text()); m != nil {
			return m[1], nil
		}
	}
	return "", errors.Join(fmt.Errorf("watch after %q: status %d, and no cursor: %s", after, response.StatusCode, lines.Text()), lines.Err())
}

// checkDirectories runs a cluster on the directories in o.Data. It must answer as the release did, and take writes.
func checkDirectories(ctx context.Context, o cluster.Options, a *answers) error {
	if err := checkStoredRights(filepath.Join(o.Data, "n1", "access.json")); err != nil {
		return fmt.Errorf("the node's access table: %w", err)
	}
	return withCluster(ctx, o, func(ctx context.Context, c *cluster.Cluster) error {
		node := c.Nodes[0]
		if _, err := watch(ctx, node, a.Cursor); err != nil {
			return err
		}
		for _, e := range a.Exchanges {
			if got, err := e.send(ctx, node); err != nil || got != e.Answer {
				return errors.Join(fmt.Errorf("%s %s: got %.200q, want %.200q", e.Method, e.Path, got, e.Answer), err)
			}
		}
		if r, err := c.Coordinators[0].Do(ctx, http.MethodGet, "/v1/tokens", ""); err != nil || !strings.Contains(r.Body, tokenID) {
			return errors.Join(fmt.Errorf("the coordinator lacks the token: %+v", r), err)
		}
		_, err := (&exchange{Method: http.MethodPut, Path: "/v1/kv/new", Body: "v"}).send(ctx, node)
		return errors.Join(err, backUp(ctx, c, "verify"))
	})
}

// backUp runs a command of holdfast backup for the backups beside the data directories.
func backUp(ctx context.Context, c *cluster.Cluster, command string, flags ...string) error {
	cmd := exec.CommandContext(ctx, c.Options.Binary, append([]string{"backup", command, filepath.Join(c.Options.Data, "backups")}, flags...)...)
	cmd.Env = append(os.Environ(), "HOLDFAST_CERTS_DIR="+c.ClientCerts)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("holdfast backup %s: %w: %s", command, err, out)
	}
	return nil
}

// checkStoredRights decodes the node's access table. A running node would get another one from the coordinator.
func checkStoredRights(path string) error {
	const checksumSize = 4
	b, err := os.ReadFile(path)
	if err == nil {
		_, err = access.Decode(b[:max(0, len(b)-checksumSize)])
	}
	return err
}
