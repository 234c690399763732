package gateway

import (
	"errors"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/health"
)

// leaderSilence is how long a node still reports a leader without a keepalive. Keepalives come four times a second.
const leaderSilence = 2 * time.Second

// newGatherer returns the health.Gatherer that serves /v1/status.
func (g *Gateway) newGatherer(o Options) *health.Gatherer {
	return health.NewGatherer(health.Config{
		Self:         string(g.backend.Self()),
		Client:       o.HTTPClient,
		Certificates: g.certificates,
		Authorizer:   g.authorizer,
		Local:        g.localStatus,
		Clock:        g.requests.ClusterClock,
	})
}

func (g *Gateway) localStatus() (health.Local, error) {
	m := g.backend.Map()
	if m == nil {
		err := errors.New("this node has no partition map; ask another server")
		return health.Local{}, errors.Join(err, g.backend.Ready())
	}

	local := health.Local{
		Map:          m,
		Cluster:      g.cluster(m),
		NodeState:    g.backend.NodeState,
		LeaderAt:     g.backend.LeaderAt(),
		HasDataNodes: true,
	}
	if time.Since(local.LeaderAt) > leaderSilence {
		local.Cluster.Leader = ""
	}
	return local, nil
}
