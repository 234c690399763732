package main

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// coordinators returns the flags with the coordinators as servers: first those that --server names, then the
// advertised addresses, which any server knows.
func (f serverFlags) coordinators(ctx context.Context) (serverFlags, error) {
	cluster, err := queryCluster(ctx, f, (*client.Client).Cluster)
	if err != nil {
		return f, err
	}
	servers := f.namedCoordinators(ctx)
	for _, one := range cluster.Coordinators {
		if server, err := client.ParseServer(f.sameScheme(one.HTTPAddr), credentialsOf(ctx).scheme()); err == nil && !slices.Contains(servers, server) {
			servers = append(servers, server)
		}
	}
	f.Server = servers
	if len(f.Server) == 0 {
		return f, exitError{errors.New("the server that responded knows no address of a coordinator; name a coordinator with --server"), exitNotApplied}
	}
	return f, nil
}

// namedCoordinators returns the URLs of the servers that are coordinators. Through a forwarded port, or from
// outside a container network, they are the only ones that the command reaches.
func (f serverFlags) namedCoordinators(ctx context.Context) []string {
	servers, _ := f.urls(ctx) // the query about the cluster has checked the addresses
	ctx, cancel := context.WithTimeout(ctx, min(f.Timeout/4, leaderTimeout))
	defer cancel()
	var requests sync.WaitGroup
	for i, server := range servers {
		requests.Go(func() {
			if header, _ := ask(ctx, http.MethodHead, server+"/v1/cluster", nil); header.Get(coordinatorHeader) == "" {
				servers[i] = ""
			}
		})
	}
	requests.Wait()
	return slices.DeleteFunc(servers, func(server string) bool { return server == "" })
}

// getFromCoordinators decodes a coordinator's response to a GET request into a value.
func (f serverFlags) getFromCoordinators(ctx context.Context, path string, into any) error {
	coordinators, err := f.coordinators(ctx)
	if err != nil {
		return err
	}
	return coordinators.firstResponse(ctx, func(ctx context.Context, server string) error {
		return getJSON(ctx, server+path, into)
	})
}

// leaderTimeout is the longest wait for the leading coordinator if other servers have responded.
const leaderTimeout = 1500 * time.Millisecond

// refreshFromLeader replaces the coordinators' states by those that the leader reports, if it responds.
// Only the leader knows the members of the Raft group.
func (f serverFlags) refreshFromLeader(ctx context.Context, cluster *mapjson.Cluster) {
	for _, one := range cluster.Coordinators {
		if one.ID != cluster.Leader || one.HTTPAddr == "" {
			continue
		}
		f.Server = []string{f.sameScheme(one.HTTPAddr)}
		f.Timeout = min(f.Timeout/4, leaderTimeout)
		if seen, err := queryCluster(ctx, f, (*client.Client).Cluster); err == nil && seen.Leader == one.ID {
			cluster.Coordinators = seen.Coordinators
			cluster.ForeignNodes = seen.ForeignNodes
		}
		return
	}
}
