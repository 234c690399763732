package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// responses are what the cluster of a release has returned. Archives have these types, so their fields stay.
type responses struct {
	Exchanges      []exchange // each gets the same response when it is replayed
	Cursor         string     // the cursor of a watch after the last write
	BackupRequests [][]byte   // the requests that the node got for the backup
	RedisReads     string     // a script that follows redisReads; empty in the archive of 0.2.0
}

// exchange is a request to the node, with its response.
type exchange struct {
	Method, Path, Body string
	Headers            []string // names and values in turn
	Response           string
}

func (e *exchange) send(ctx context.Context, node *cluster.Member) (response string, err error) {
	r, err := node.Do(ctx, e.Method, e.Path, e.Body, e.Headers...)
	if err != nil {
		return "", err
	}
	if r.Status >= http.StatusBadRequest {
		if r.Status != http.StatusNotFound && r.Status != http.StatusForbidden {
			return "", fmt.Errorf("%s %s: %d %s", e.Method, e.Path, r.Status, r.Body)
		}
		r.Body = "" // the text may change
	}
	return fmt.Sprintln(r.Status, r.Header.Get("ETag"), r.Header.Get("Holdfast-Expires-In") != "", r.Header.Get("Content-Type"), r.Body), nil
}

const keys = 60

// newCluster prepares a coordinator and a node for the directories in o.Data.
func newCluster(o cluster.Options) (*cluster.Cluster, error) {
	o.Coordinators = 1
	o.Nodes = 1
	o.Partitions = 4
	o.Redis = true
	o.Secure = true // only a secure cluster has an RBAC policy
	o.NodeFlags = []string{"--memtable-size", "256KiB", "--wal-retention", "256KiB", "--disk-reserve", "1MiB", "--shutdown-delay", "0s"}
	return cluster.New(o)
}

// withCluster runs the servers of newCluster, and calls use when they serve.
func withCluster(ctx context.Context, o cluster.Options, use func(ctx context.Context, c *cluster.Cluster) error) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	c, err := newCluster(o)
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
			_ = c.Send(ctx, cluster.AcceptStart("n1"))
		}
		return err
	}); err != nil {
		return err
	}
	return errors.Join(use(ctx, c), c.UnexpectedExit())
}

// writeDirectories leaves the directories and a backup of a cluster in o.Data. They have an RBAC policy, and values,
// expiries and remembered results both in the WAL and in the files of partitions.
func writeDirectories(ctx context.Context, o cluster.Options) (*responses, error) {
	a := responses{RedisReads: laterRedisReads}
	err := withCluster(ctx, o, func(ctx context.Context, c *cluster.Cluster) error {
		token, err := createPolicy(ctx, c)
		if err != nil {
			return err
		}
		if err := c.RunRedis(ctx, c.Nodes[0], redisWrites); err != nil {
			return err
		}
		for _, e := range requests(token) {
			if e.Response, err = e.send(ctx, c.Nodes[0]); err != nil {
				return err
			}
			a.Exchanges = append(a.Exchanges, e)
			if e.Path == "/v1/kv/large" && e.Method == http.MethodPut {
				if a.BackupRequests, err = writeBackup(ctx, c); err != nil { // the backup flushes all partitions; later writes stay in the WAL
					return err
				}
			}
		}
		a.Cursor, err = firstCursor(ctx, c.Nodes[0])
		return err
	})
	return &a, errors.Join(err, os.RemoveAll(filepath.Join(o.Data, "n1", "reserve"))) // the node creates it again
}

// requests returns writes with an Idempotency-Key, and then reads of all keys. The backup follows the large value.
// The token may do only one of its two reads.
func requests(token string) (all []exchange) {
	write := func(method, path, body string, headers ...string) {
		all = append(all, exchange{Method: method, Path: path, Body: body, Headers: append(headers, "Idempotency-Key", fmt.Sprint("golden-", len(all)))})
	}
	for i := range keys {
		path := fmt.Sprint("/v1/kv/key-", i)
		switch i % 3 {
		case 0:
			write(http.MethodPut, path, fmt.Sprint("value ", i))
		case 1:
			// This is the longest TTL, because it keeps running in the archive.
			write(http.MethodPut, path+"?ttl=87840h", "{}", "Content-Type", "application/json")
		default:
			write(http.MethodPut, path, "deleted")
			write(http.MethodDelete, path, "")
		}
		if i%10 == 0 {
			write(http.MethodPost, "/v1/txn", transfer("a", "b"), "Content-Type", "application/json") // the keys are in two partitions
			write(http.MethodPost, "/v1/txn", transfer("a", "{a}b"), "Content-Type", "application/json")
		}
		if i == keys/2 {
			write(http.MethodPut, "/v1/kv/large", strings.Repeat("x", 600<<10))
		}
	}
	for i := range keys {
		all = append(all, exchange{Method: http.MethodGet, Path: fmt.Sprint("/v1/kv/key-", i)})
	}
	for _, key := range []string{"a", "b", "hash", "list"} {
		all = append(all, exchange{Method: http.MethodGet, Path: "/v1/kv/" + key})
	}
	bearer := []string{"Authorization", "Bearer " + token}
	return append(all, exchange{Method: http.MethodGet, Path: "/v1/kv/large"},
		exchange{Method: http.MethodGet, Path: "/v1/kv/large", Headers: bearer}, exchange{Method: http.MethodGet, Path: "/v1/kv/key-0", Headers: bearer})
}

// transfer returns a transaction that moves 1 between two counters.
func transfer(from, to string) string {
	return fmt.Sprintf(`{"then":[{"op":"increment","key":%q,"delta":-1},{"op":"increment","key":%q,"delta":1}]}`, from, to)
}

var cursorPattern = regexp.MustCompile(`"cursor":"([^"]+)"`)

// firstCursor watches all keys, and returns the first cursor. It fails if the watch must begin again.
func firstCursor(ctx context.Context, node *cluster.Member, after ...string) (string, error) {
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

// checkDirectories runs a cluster on the directories in o.Data. It must respond as the release did, and take writes.
func checkDirectories(ctx context.Context, o cluster.Options, a *responses) error {
	policy, err := storedPolicy(o.Data) // a running node would get another policy from the coordinator
	if err != nil {
		return fmt.Errorf("the node's RBAC policy: %w", err)
	}
	return withCluster(ctx, o, func(ctx context.Context, c *cluster.Cluster) error {
		node := c.Nodes[0]
		if got, err := firstCursor(ctx, node, a.Cursor); err != nil || got != a.Cursor {
			return errors.Join(fmt.Errorf("the watch resumes at %q, want %q", got, a.Cursor), err)
		}
		for _, e := range a.Exchanges {
			if got, err := e.send(ctx, node); err != nil || got != e.Response {
				return errors.Join(fmt.Errorf("%s %s: got %.200q, want %.200q", e.Method, e.Path, got, e.Response), err)
			}
		}
		if r, err := c.Coordinators[0].Do(ctx, http.MethodGet, "/v1/tokens", ""); err != nil || !strings.Contains(r.Body, policy.Tokens[0].ID) {
			return errors.Join(fmt.Errorf("the coordinator lacks the token: %+v", r), err)
		}
		_, err := (&exchange{Method: http.MethodPut, Path: "/v1/kv/new", Body: "v"}).send(ctx, node)
		return errors.Join(err, c.RunRedis(ctx, c.Nodes[0], redisReads+a.RedisReads), checkBackup(ctx, c, a.BackupRequests, policy))
	})
}

// createPolicy creates a role, a user, a token that may read the keys "key-*", and a revocation. It returns the token
// when the node has stored them all.
func createPolicy(ctx context.Context, c *cluster.Cluster) (string, error) {
	token, text := access.NewToken(access.TokenRandomness{1})
	reader := admin.Role{Name: "reader", Capability: admin.CanView, Grants: []admin.Grant{
		{Prefix: "key-", Verbs: admin.Read | admin.List},
		{Prefix: "\xff", Verbs: admin.Write | admin.Watch},
	}}
	readerToken := adminjson.AddToken{ID: token.ID, Role: reader.Name, SecretHash: token.Secret}

	for _, change := range []func(context.Context, *admin.Client) (any, error){
		func(ctx context.Context, a *admin.Client) (any, error) { return a.SetRole(ctx, reader) },
		func(ctx context.Context, a *admin.Client) (any, error) { return a.SetUser(ctx, "ci", reader.Name) },
		func(ctx context.Context, a *admin.Client) (any, error) { return a.AddToken(ctx, readerToken) },
		func(ctx context.Context, a *admin.Client) (any, error) {
			return a.RevokeCertificates(ctx, "client/former")
		},
	} {
		if err := c.Send(ctx, cluster.NewCommand("change the RBAC policy", change)); err != nil {
			return "", err
		}
	}
	return text, c.Wait(ctx, "the node has stored the RBAC policy", func(context.Context) error {
		p, err := storedPolicy(c.Options.Data)
		if err == nil && len(p.Revocations) == 0 {
			err = errors.New("no revocation")
		}
		return err
	})
}

// storedPolicy decodes the node's RBAC policy. This build must encode it to the same bytes.
func storedPolicy(data string) (*access.Policy, error) {
	const checksumSize = 4
	b, err := os.ReadFile(filepath.Join(data, "n1", "rbac-policy.json"))
	if err != nil {
		return nil, err
	}
	b = b[:max(0, len(b)-checksumSize)]
	t, err := access.Decode(b)
	if err != nil {
		return nil, err
	}
	if again, err := t.Encode(); err != nil || !bytes.Equal(again, b) {
		return nil, errors.Join(fmt.Errorf("%s is encoded again as %s", b, again), err)
	}
	return t, nil
}
