package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// failoverCommand kills and restarts one server of the cluster library's example, and checks every
// value before and after.
type failoverCommand struct {
	Servers    int `default:"10" help:"Servers of the example application."`
	Keys       int `default:"1000" help:"Number of different keys."`
	Partitions int `default:"64" help:"Number of partitions."`
	bench.ClusterFlags
}

// Run prints a line for each step. Requests go to the servers in turn, one at a time.
func (f *failoverCommand) Run(ctx context.Context) error {
	return cli.InDirectory(f.Dir, false, func(dir string) error {
		binary := filepath.Join(dir, "example")
		build := exec.CommandContext(ctx, "go", "build", "-o", binary, "./coordinator/cluster/example/memory")
		if out, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("build the example application: %w: %s", err, out)
		}
		o := f.Options(f.Servers)
		o.Dir = dir
		o.Partitions = f.Partitions
		o.CoordinatorFlags = append(o.CoordinatorFlags, "--application", "shop")
		o.Server = func(m *cluster.Member, coordinators []string) []string {
			return []string{binary, "-id", m.Name, "-addr", m.HTTP, "-peer-addr", m.Peer, "-coordinators", strings.Join(coordinators, ",")}
		}
		return cluster.Run(ctx, o, func(c *cluster.Cluster) error { return f.steps(ctx, c) })
	})
}

func (f *failoverCommand) steps(ctx context.Context, c *cluster.Cluster) error {
	values := storedValues{keys: make([]storedValue, f.Keys)}
	killed := c.Nodes[f.Servers/2]
	all := c.Nodes
	others := slices.DeleteFunc(slices.Clone(c.Nodes), func(m *cluster.Member) bool { return m == killed })
	fmt.Printf("%d servers, %d keys           right  failed  wrong     time  longest\n", f.Servers, f.Keys)
	values.write(ctx, "writes", all)
	values.read(ctx, "reads", all)
	if err := killed.Kill(); err != nil {
		return err
	}
	values.read(ctx, "reads right after a kill", others)
	values.write(ctx, "writes with a server down", others)
	if err := killed.Start(); err != nil {
		return err
	}
	values.read(ctx, "reads right after its start", others)
	if err := c.Wait(ctx, "all replicas are in sync", c.FullyReplicated); err != nil {
		return err
	}
	lost := values.read(ctx, "reads from all servers", all)
	fmt.Printf("%d acknowledged writes, %d lost\n", values.acknowledged, lost)
	return ctx.Err()
}

// storedValues has what the servers should return.
type storedValues struct {
	keys         []storedValue
	acknowledged int
}

// storedValue is the state of one key.
type storedValue struct {
	last     string   // the last acknowledged value
	possible []string // later values whose writes failed: they may have happened
}

var errWrongValue = errors.New("the server does not return the last value")

// write writes a new value to every key.
func (v *storedValues) write(ctx context.Context, step string, servers []*cluster.Member) {
	v.each(step, func(i int) error {
		value := fmt.Sprintf("%s of key %d", step, i)
		_, err := requestKey(ctx, http.MethodPut, servers[i%len(servers)], i, value)
		if err != nil {
			v.keys[i].possible = append(v.keys[i].possible, value)
			return err
		}
		v.keys[i] = storedValue{last: value}
		v.acknowledged++
		return nil
	})
}

// read reads every key, and returns how many have a wrong value.
func (v *storedValues) read(ctx context.Context, step string, servers []*cluster.Member) (wrong int) {
	return v.each(step, func(i int) error {
		value, err := requestKey(ctx, http.MethodGet, servers[i%len(servers)], i, "")
		if err == nil && value != v.keys[i].last && !slices.Contains(v.keys[i].possible, value) {
			return errWrongValue
		}
		return err
	})
}

// each calls do for every key and prints a line.
func (v *storedValues) each(step string, do func(i int) error) (wrong int) {
	failed := 0
	longest := time.Duration(0)
	start := time.Now()
	for i := range v.keys {
		began := time.Now()
		switch err := do(i); {
		case errors.Is(err, errWrongValue):
			wrong++
		case err != nil:
			failed++
		}
		longest = max(longest, time.Since(began))
	}
	fmt.Printf("%-30s %7d %7d %6d %6.1f s %6.2f s\n", step, len(v.keys)-failed-wrong, failed, wrong, time.Since(start).Seconds(), longest.Seconds())
	return wrong
}

// requestKey sends one request and returns the body. A missing key is a wrong value.
func requestKey(ctx context.Context, method string, server *cluster.Member, key int, body string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	response, err := server.Do(ctx, method, fmt.Sprintf("/kv/key-%d", key), body)
	switch {
	case err != nil:
		return "", err
	case response.Status == http.StatusNotFound:
		return "", errWrongValue
	case response.Status >= http.StatusMultipleChoices:
		return "", fmt.Errorf("status %d", response.Status)
	}
	return response.Body, nil
}
