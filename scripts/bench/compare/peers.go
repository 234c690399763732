package main

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// peerFlags are the flags of the systems that are not Holdfast.
type peerFlags struct {
	Etcd string `default:"etcd" help:"The etcd server. make builds it, and sets this flag."`
}

// A peer is a cluster of another store.
type peer struct {
	Targets   []string // the servers, as host:port
	Processes []*cluster.Process
	Ready     func(context.Context) error // waits until requests succeed
}

func (p *peer) start() error {
	for _, process := range p.Processes {
		if err := process.Start(); err != nil {
			return err
		}
	}
	return nil
}

func (p *peer) kill() {
	for _, process := range p.Processes {
		process.Stop(0)
	}
}

// whileRunning starts the servers, calls use once they are ready, and then kills them.
func (p *peer) whileRunning(ctx context.Context, use func() error) error {
	defer p.kill()
	if err := p.start(); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	if err := p.Ready(ctx); err != nil {
		return err
	}
	return use()
}

// printVersion prints the version of a server, and what its results mean.
func printVersion(name, binary, meaning string) error {
	v, err := version(binary)
	if err == nil {
		fmt.Printf("%s %s: %s\n", name, v, meaning)
	}
	return err
}

// newEtcd returns three members on the loopback device.
func (f *peerFlags) newEtcd(dir string) (*peer, error) {
	s, err := f.newEtcdAt(dir, slices.Repeat([]etcdPlace{{host: "127.0.0.1", data: dir}}, 3))
	if err != nil {
		return nil, err
	}
	return s, printVersion("etcd", f.Etcd, "3 members; a write waits for the fsyncs of 2, reads are linearizable")
}

// etcdPlace says where a member runs.
type etcdPlace struct {
	host    string
	data    string   // the parent of its data directory
	command []string // the start of its command line
}

func etcdName(index int) string { return "e" + strconv.Itoa(index+1) }

// newEtcdAt returns a member for each place. They have etcd's defaults, except for a higher
// limit of the store's size: a long run would reach the default.
func (f *peerFlags) newEtcdAt(logs string, places []etcdPlace) (*peer, error) {
	s := new(peer)
	s.Ready = func(ctx context.Context) error {
		clients := dialAll(s.Targets)
		defer clients.close()
		return wait.Until(ctx, "each member applies a write", clients.writeEach)
	}

	var peers, initial []string
	for i, place := range places {
		addresses, err := cluster.FreeAddresses(2)
		if err != nil {
			return nil, err
		}
		for j, address := range addresses {
			_, port, _ := net.SplitHostPort(address)
			addresses[j] = net.JoinHostPort(place.host, port)
		}
		s.Targets = append(s.Targets, addresses[0])
		peers = append(peers, "http://"+addresses[1])
		initial = append(initial, etcdName(i)+"="+peers[i])
	}
	for i, place := range places {
		name := etcdName(i)
		client := "http://" + s.Targets[i]
		s.Processes = append(s.Processes, &cluster.Process{Name: name, Log: filepath.Join(logs, name+".log"), Args: slices.Concat(place.command, []string{
			f.Etcd, "--name", name, "--data-dir", filepath.Join(place.data, name),
			"--listen-client-urls", client, "--advertise-client-urls", client,
			"--listen-peer-urls", peers[i], "--initial-advertise-peer-urls", peers[i],
			"--initial-cluster", strings.Join(initial, ","), "--initial-cluster-state", "new",
			"--quota-backend-bytes", strconv.Itoa(8 << 30)})})
	}
	return s, nil
}

// redisShards is the number of primaries in a cluster of Redis or Valkey. They are its first targets.
const redisShards = 3

// newRedisCluster returns a cluster of Redis or Valkey, with a number of replicas for each primary. Its Ready
// creates the cluster, so call it once.
func newRedisCluster(dir, server, cli string, replicas int) (*peer, error) {
	count := redisShards * (1 + replicas)
	addresses, err := cluster.FreeAddresses(2 * count)
	if err != nil {
		return nil, err
	}
	s := &peer{Targets: addresses[:count]}
	for i, target := range s.Targets {
		name := "r" + strconv.Itoa(i+1)
		host, port, _ := net.SplitHostPort(target)
		_, busPort, _ := net.SplitHostPort(addresses[count+i])
		s.Processes = append(s.Processes, &cluster.Process{Name: name, Log: filepath.Join(dir, name+".log"), Args: []string{
			server, "--bind", host, "--port", port, "--cluster-enabled", "yes", "--cluster-port", busPort,
			"--dir", dir, "--cluster-config-file", name + ".conf", "--appenddirname", name, "--dbfilename", name + ".rdb",
			"--appendonly", "yes", "--appendfsync", "always", "--save", "", "--repl-diskless-sync-delay", "0"}})
	}
	create := slices.Concat([]string{"--cluster", "create"}, s.Targets, []string{"--cluster-replicas", strconv.Itoa(replicas), "--cluster-yes"})
	s.Ready = func(ctx context.Context) error {
		err := wait.Until(ctx, "the cluster is created", func(ctx context.Context) error {
			if out, err := exec.CommandContext(ctx, cli, create...).CombinedOutput(); err != nil {
				return fmt.Errorf("%s: %w: %s", cli, err, out)
			}
			return nil
		})
		for i := 0; err == nil && i < redisShards; i++ {
			err = waitForReplicas(ctx, s.Targets[i], replicas)
		}
		return err
	}
	return s, printVersion(filepath.Base(server), server, fmt.Sprintf("%d primaries and %d replicas, appendfsync always", redisShards, count-redisShards))
}

func waitForReplicas(ctx context.Context, primary string, replicas int) error {
	server := redis.NewClient(&redis.Options{Addr: primary})
	defer server.Close()
	return wait.Until(ctx, primary+" serves, and its replicas are online", func(ctx context.Context) error {
		info := server.Info(ctx, "replication").String() + server.ClusterInfo(ctx).String()
		if strings.Count(info, "state=online") != replicas || !strings.Contains(info, "cluster_state:ok") {
			return fmt.Errorf("its state is %q", info)
		}
		return nil
	})
}

// requestAcknowledgements helps Valkey until ctx is done. A replica reports its fsync only when the primary asks
// again, or after a second, so the last WAITAOF of a burst would take that long. A WAIT for more replicas than
// exist makes the primary ask. The PING wakes the primary, which then notices the timeout of the WAIT.
func requestAcknowledgements(ctx context.Context, primaries []string) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, primary := range primaries {
		group.Go(func() error {
			conn, err := redistest.Dial(ctx, primary)
			if err != nil {
				return err
			}
			defer conn.Close()
			for {
				conn.Send("WAIT", "3", "1")
				if err := conn.Flush(); err != nil || !wait.Sleep(ctx, 5*time.Millisecond) {
					return err
				}
				conn.Send("PING")
				for range 2 {
					if _, err := conn.Receive(); err != nil {
						return err
					}
				}
			}
		})
	}
	return group.Wait()
}
