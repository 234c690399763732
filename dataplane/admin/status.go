package admin

import (
	"context"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/fvbommel/sortorder"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// followInterval is the pause between two requests for new events.
const followInterval = 500 * time.Millisecond

// Status is the response to GET /v1/status: the state of the cluster, and the findings that need attention.
type Status = status.Status

// Status returns the state of the cluster, gathered after the call began.
func (c *Client) Status(ctx context.Context) (*Status, error) {
	return query[Status](ctx, c, c.Servers(), "/v1/status?fresh=true")
}

// DataBytes returns the size of all keys and values. It leaves out the partitions whose replicas do not respond.
func (c *Client) DataBytes(ctx context.Context) (total int64, _ error) {
	load, err := query[status.Load](ctx, c, c.Servers(), "/v1/load")
	if err != nil {
		return 0, err
	}
	for _, bytes := range load.Bytes {
		if bytes != nil {
			total += *bytes
		}
	}
	return total, nil
}

// Cluster returns the cluster's identity, settings and coordinators, as the first responding server sees them.
func (c *Client) Cluster(ctx context.Context) (*mapjson.Cluster, error) {
	return queryMap(ctx, c, c.maps.Cluster, "/v1/cluster")
}

// ClockOffset returns how far this machine's clock is ahead of the first responding server, which may be a proxy. It
// relies on the Date header, so it requires no permission, and is precise only to a second. Prefer the cluster time
// that [Client.Cluster] returns, because one server's clock may be wrong too.
//
// Experimental: this may change in any release.
func (c *Client) ClockOffset(ctx context.Context) (offset time.Duration, _ error) {
	err := c.firstResponse(ctx, c.Servers(), func(ctx context.Context, server *Server) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, server.url+"/v1/caller", http.NoBody)
		if err != nil {
			return err
		}
		resp, err := roundTrip(c.unpooled, req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		date, err := http.ParseTime(resp.Header.Get("Date"))
		if err != nil {
			return fmt.Errorf("%s: the response has no valid Date header", req.URL)
		}
		offset = time.Since(date)
		return nil
	})
	return offset, err
}

// Coordinators returns the coordinators and the ID of their leader, which is empty if there is none. It prefers the
// leader's own view, because only the leader knows the state of every member of the Raft group.
func (c *Client) Coordinators(ctx context.Context) (members []mapjson.Coordinator, leader string, err error) {
	cluster, err := c.Cluster(ctx)
	if err != nil {
		return nil, "", err
	}

	if view := c.leaderView(ctx, cluster); view != nil {
		cluster = view
	}
	slices.SortStableFunc(cluster.Coordinators, func(a, b mapjson.Coordinator) int {
		return sortorder.NaturalCompare(a.ID, b.ID)
	})
	return cluster.Coordinators, cluster.Leader, nil
}

// leaderView returns the cluster as its leader sees it, or nil if the leader does not respond promptly.
func (c *Client) leaderView(ctx context.Context, cluster *mapjson.Cluster) *mapjson.Cluster {
	i := slices.IndexFunc(cluster.Coordinators, func(m mapjson.Coordinator) bool { return m.ID == cluster.Leader })
	if i < 0 {
		return nil
	}
	leader, err := c.Server(cluster.Coordinators[i].HTTPAddr)
	if err != nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, c.probeTimeout())
	defer cancel()
	view, err := leader.Cluster(ctx)
	if err != nil || view.ID != cluster.ID || view.Leader != cluster.Leader {
		return nil
	}
	return view
}

// Events returns the events that match a filter, newest first.
func (c *Client) Events(ctx context.Context, filter mapjson.EventFilter) (*mapjson.Events, error) {
	return query[mapjson.Events](ctx, c, c.Servers(), eventsPath(filter))
}

// FollowEvents polls for events after filter.After until ctx is done. For each poll, it yields either the new events,
// newest first and possibly none, or an error. The caller may continue after an error. filter.Limit is ignored.
func (c *Client) FollowEvents(ctx context.Context, filter mapjson.EventFilter) iter.Seq2[[]mapjson.Event, error] {
	return func(yield func([]mapjson.Event, error) bool) {
		servers := c.Servers()
		// The coordinators are merely additional sources, so carry on if they cannot be found.
		if coordinators, err := c.coordinators(ctx); err == nil {
			servers = append(servers, coordinators...)
		}

		remaining := filter
		remaining.Limit = 0 // a limit would skip events, because each poll continues after the newest one
		for wait.Sleep(ctx, followInterval) {
			response, err := query[mapjson.Events](ctx, c, servers, eventsPath(remaining))
			if ctx.Err() != nil {
				return
			}

			var events []mapjson.Event
			if err == nil {
				// Event IDs keep increasing across leader changes and restores.
				remaining.After = max(remaining.After, response.LastEvent)
				events = response.Events
			}
			if !yield(events, err) {
				return
			}

			// Rotate the servers, because one that is cut off responds normally but never reports new events.
			servers = slices.Concat(servers[1:], servers[:1])
		}
	}
}

func eventsPath(filter mapjson.EventFilter) string {
	parameters := url.Values{}
	if filter.After > 0 {
		parameters.Set("after", strconv.FormatUint(filter.After, 10))
	}
	if filter.Limit > 0 {
		parameters.Set("limit", strconv.Itoa(filter.Limit))
	}

	if filter.Node != "" {
		parameters.Set("node", string(filter.Node))
	}
	if filter.Partition != nil {
		parameters.Set("partition", filter.Partition.String())
	}
	if filter.Kind != "" {
		parameters.Set("kind", string(filter.Kind))
	}
	return "/v1/events?" + parameters.Encode()
}
