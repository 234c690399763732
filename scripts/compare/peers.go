package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-chi/chi/v5"
	"github.com/redis/go-redis/v9"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// peerFlags are the flags of the systems that are not Holdfast.
type peerFlags struct {
	Etcd string `default:"etcd" help:"The etcd server. make builds it, and sets this flag."`
}

// peers returns the systems. etcd's two interfaces have a cluster each.
func (f *peerFlags) peers() bench.Peers {
	return bench.Peers{"etcd": f.newEtcd, "etcd-grpc": f.newEtcdGRPC, "redis": newRedis, "handler": newHandler}
}

// printVersion prints the version of a server, and what its results mean.
func printVersion(name, binary, meaning string) error {
	out, err := exec.Command(binary, "--version").Output()
	if err != nil {
		return fmt.Errorf("%s --version: %w", binary, err)
	}
	fmt.Printf("%s %s: %s\n", name, regexp.MustCompile(`\d+\.\d+\.\d+`).Find(out), meaning)
	return nil
}

// newEtcd returns three members with etcd's defaults, except for a higher limit of the store's
// size: a long run would reach the default.
func (f *peerFlags) newEtcd(dir string) (*bench.System, error) {
	addresses, err := cluster.FreeAddresses(6)
	if err != nil {
		return nil, err
	}
	s := &bench.System{Targets: addresses[:3], Client: load.Config{Etcd: true}}
	s.Ready = s.WaitForWrites
	var initial []string
	for i := range 3 {
		initial = append(initial, fmt.Sprintf("e%d=http://%s", i+1, addresses[3+i]))
	}
	for i := range 3 {
		name := "e" + strconv.Itoa(i+1)
		client := "http://" + addresses[i]
		peer := "http://" + addresses[3+i]
		s.Processes = append(s.Processes, &cluster.Process{Name: name, Log: filepath.Join(dir, name+".log"), Args: []string{
			f.Etcd, "--name", name, "--data-dir", filepath.Join(dir, name),
			"--listen-client-urls", client, "--advertise-client-urls", client,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
			"--initial-cluster", strings.Join(initial, ","), "--initial-cluster-state", "new",
			"--quota-backend-bytes", strconv.Itoa(8 << 30)}})
	}
	return s, printVersion("etcd", f.Etcd, "3 members; a write waits for the fsyncs of 2, reads are linearizable")
}

func (f *peerFlags) newEtcdGRPC(dir string) (*bench.System, error) {
	s, err := f.newEtcd(dir)
	if err == nil {
		gateway := *s // etcd's client would log each request that a resumed member loses
		s.Ready = gateway.WaitForWrites
		s.Client = load.Config{Send: grpcSender(s.Targets)}
	}
	return s, err
}

// newRedis returns a Redis Cluster of three primaries with a replica each.
func newRedis(dir string) (*bench.System, error) {
	if _, err := exec.LookPath("redis-server"); err != nil {
		fmt.Println("Redis is not installed, so it is not measured (Debian: apt-get install redis-server)")
		return nil, nil
	}
	addresses, err := cluster.FreeAddresses(12)
	if err != nil {
		return nil, err
	}
	s := &bench.System{Targets: addresses[:6], Client: load.Config{Send: redisSender(addresses[:6])}}
	for i, target := range s.Targets {
		name := "r" + strconv.Itoa(i+1)
		host, port, _ := net.SplitHostPort(target)
		_, busPort, _ := net.SplitHostPort(addresses[6+i])
		s.Processes = append(s.Processes, &cluster.Process{Name: name, Log: filepath.Join(dir, name+".log"), Args: []string{
			"redis-server", "--bind", host, "--port", port, "--cluster-enabled", "yes", "--cluster-port", busPort,
			"--dir", dir, "--cluster-config-file", name + ".conf", "--appenddirname", name, "--dbfilename", name + ".rdb",
			"--appendonly", "yes", "--appendfsync", "always", "--save", "", "--repl-diskless-sync-delay", "0",
			"--cluster-node-timeout", "3600000", "--repl-timeout", "3600"}}) // a pause must not cause a failover
	}
	create := slices.Concat([]string{"--cluster", "create"}, s.Targets, []string{"--cluster-replicas", "1", "--cluster-yes"})
	s.Ready = func(ctx context.Context) error {
		s.Ready = s.WaitForWrites // the cluster is created once
		return errors.Join(wait.Until(ctx, "the Redis Cluster is created", func(ctx context.Context) error {
			if out, err := exec.CommandContext(ctx, "redis-cli", create...).CombinedOutput(); err != nil {
				return fmt.Errorf("redis-cli: %w: %s", err, out)
			}
			return nil
		}), s.WaitForWrites(ctx))
	}
	return s, printVersion("Redis", "redis-server", "3 primaries with a replica each, appendfsync always, WAIT 1 after each SET.\n"+
		"  WAIT proves no fsync at the replica. The client sends to each key's primary; reads are not linearizable")
}

// redisSender sends each request to its key's primary. A SET and its WAIT take one round trip together.
func redisSender(targets []string) load.Sender {
	client := redis.NewClusterClient(&redis.ClusterOptions{
		Addrs: targets, Protocol: 2, ReadTimeout: bench.RequestTimeout,
		PoolSize: 10_000, // no request waits for a connection
	})
	return func(ctx context.Context, _, key string, value []byte, read bool) (bool, error) {
		if read {
			err := client.Get(ctx, key).Err()
			if errors.Is(err, redis.Nil) {
				return false, nil
			}
			return err == nil, err
		}
		primary, err := client.MasterForKey(ctx, key)
		if err != nil {
			return false, err
		}
		pipeline := primary.Pipeline() // WAIT is about the writes of its own connection
		pipeline.Set(ctx, key, value, 0)
		replicas := pipeline.Do(ctx, "wait", 1, 10_000)
		if _, err = pipeline.Exec(ctx); err == nil && replicas.Val() != int64(1) {
			err = errors.New("the replica did not confirm the write")
		}
		return false, err
	}
}

// newHandler runs this tool as an HTTP server that stores nothing: what it reaches is
// the limit for a server with the same HTTP library and router.
func newHandler(dir string) (*bench.System, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	addresses, err := cluster.FreeAddresses(1)
	if err != nil {
		return nil, err
	}
	s := &bench.System{Targets: addresses}
	s.Ready = s.WaitForWrites
	s.Processes = []*cluster.Process{{Name: "handler", Args: []string{self, "bare-handler", addresses[0]}, Log: filepath.Join(dir, "handler.log")}}
	return s, nil
}

type bareHandlerCommand struct {
	Address string `arg:"" help:"Address to listen at."`
}

// Run serves until the process is terminated.
func (b *bareHandlerCommand) Run() error {
	value := bytes.Repeat([]byte("v"), 100)
	router := chi.NewRouter()
	router.Get("/v1/kv/*", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(value) })
	router.Put("/v1/kv/*", func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			w.WriteHeader(http.StatusBadRequest)
		}
	})
	server := &http.Server{Addr: b.Address, Handler: router, ReadHeaderTimeout: 10 * time.Second}
	return server.ListenAndServe()
}
