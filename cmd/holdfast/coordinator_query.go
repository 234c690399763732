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
		return f, exitError{errors.New("the server that answered knows no address of a coordinator; name a coordinator with --server"), exitNotApplied}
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
	return coordinators.firstAnswer(ctx, func(ctx context.Context, server string) error {
		return getJSON(ctx, server+path, into)
	})
}

// leaderTimeout is the longest wait for the leading coordinator if other servers have answered.
const leaderTimeout = 1500 * time.Millisecond

// refreshFromLeader replaces the coordinators' states by those that the leader reports, if it answers.
// Only the leader knows the members of the Raft group.
func (f serverFlags) refreshFromLeader(ctx context.Context, cluster *mapjson.Cluster) {
	for _, one := range cluster.Coordinators {
		if one.ID != cluster.Leader || one.HTTPAddr == "" {
			continue
		}
		f.Server, f.Timeout = []string{f.sameScheme(one.HTTPAddr)}, min(f.Timeout/4, leaderTimeout)
		if seen, err := queryCluster(ctx, f, (*client.Client).Cluster); err == nil && seen.Leader == one.ID {
			cluster.Coordinators, cluster.ForeignNodes = seen.Coordinators, seen.ForeignNodes
		}
		return
	}
}

// statusCoordinators returns the flags with the coordinators in the order in which status asks them: those that
// --server names, the leader, the others. It returns one set of flags for each of these groups.
func (f serverFlags) statusCoordinators(ctx context.Context, cluster *mapjson.Cluster) (groups []serverFlags) {
	var leader, followers []string
	for _, one := range cluster.Coordinators {
		switch {
		case one.HTTPAddr == "":
		case one.ID == cluster.Leader:
			leader = append(leader, f.sameScheme(one.HTTPAddr))
		default:
			followers = append(followers, f.sameScheme(one.HTTPAddr))
		}
	}
	named := f.namedCoordinators(ctx)
	f.Timeout = min(f.Timeout/4, leaderTimeout)
	for _, f.Server = range [][]string{named, leader, followers} {
		if len(f.Server) > 0 {
			groups = append(groups, f)
		}
	}
	return groups
}

// getFromAnyCoordinator returns the response of the first coordinator that answers. It returns nil if none
// does. The error is set only if the caller lacks the right to ask.
func getFromAnyCoordinator[T any](ctx context.Context, groups []serverFlags, path string) (answer *T, refusal error) {
	for _, f := range groups {
		err := f.firstAnswer(ctx, func(ctx context.Context, server string) error {
			answer = new(T)
			return getJSON(ctx, server+path, answer)
		})
		if err == nil {
			return answer, nil
		}
		if p := (*problem)(nil); errors.As(err, &p) && refusesRequest(p.Status) {
			refusal = err
		}
	}
	return nil, refusal
}
