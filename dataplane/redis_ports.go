package dataplane

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
)

// redisPorts is the node's server of the Redis protocol. The zero value means that the node has none.
type redisPorts struct {
	server            *redis.Server
	addr, clusterAddr string // the addresses of the listeners
	advertised        string // the address that other nodes give to cluster clients
}

func (r *redisPorts) isEnabled() bool { return r.server != nil }

// open serves the Redis ports, if configured. Like the gateway, they reject commands until the replicas run.
func (r *redisPorts) open(c *Config, s *scope, requests *request.Service, links *peer.Links) (err error) {
	if c.RedisAddr == "" {
		return nil
	}

	r.server = redis.NewServer(redis.Options{
		Requests: requests,
		Limits:   c.Redis,
		Version:  c.Version,
		Logger:   c.Logger,
		CallNode: func(ctx context.Context, to partition.NodeID, body string, timeout time.Duration) []byte {
			// An error needs no handling: the client then receives NOSCRIPT, and sends the script itself.
			reply, _ := links.Call(ctx, to, peer.Large, append([]byte{wire.ScriptRequest}, body...), timeout)
			return reply
		},
	})

	serve := func(addr string, port redis.Port) (bound string, err error) {
		l, err := c.listenForClients(addr)
		if err != nil {
			return "", fmt.Errorf("listen on Redis address %s: %w", addr, err)
		}
		s.background.Go(func() {
			if err := r.server.Serve(l, port); err != nil {
				s.fail(err)
			}
		})
		return l.Addr().String(), nil
	}
	if r.addr, err = serve(c.RedisAddr, redis.StandalonePort); err != nil {
		return err
	}
	if r.clusterAddr, err = serve(c.RedisClusterAddr, redis.ClusterPort); err != nil {
		return err
	}
	r.advertised, err = advertisedAddr(c.RedisClusterAddr, c.AdvertiseRedisClusterAddr, r.clusterAddr)
	return err
}

// services returns what the node registers as partition.Node.Services.
func (r *redisPorts) services() map[string]string {
	if !r.isEnabled() {
		return nil
	}
	return map[string]string{redis.ClusterService: r.advertised}
}

// logOpen logs the Redis addresses, and warns if another node advertises the same one. The coordinators accept such
// duplicates, which harm only cluster clients, because each node may serve its own machine at a loopback address.
func (r *redisPorts) logOpen(s *scope, nodes []partition.Node) {
	if !r.isEnabled() {
		return
	}

	log := s.log.With(s.logID(), slog.String("redis_cluster_addr", r.advertised))
	log.Info("Redis ports open", slog.String("addr", r.addr))

	for i := range nodes {
		if other := &nodes[i]; other.ID != s.id && other.Services[redis.ClusterService] == r.advertised {
			log.Warn("another node has the same address for clients of Redis Cluster, so these cannot reach both: "+
				"set --advertise-redis-cluster-addr",
				slog.String("peer", string(other.ID)))
			return
		}
	}
}

// shutdown closes the connections once their pending commands are answered.
func (r *redisPorts) shutdown(ctx context.Context) error {
	if !r.isEnabled() {
		return nil
	}
	return r.server.Shutdown(ctx)
}
