package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// libraryFlags say where the libraries of other languages are.
type libraryFlags struct {
	Scripts string `default:"scripts/bench/compare/clients" type:"existingdir" help:"Directory of the applications in other languages, after npm ci."`
	Tools   string `default:"bin/tools/libraries/bin" type:"existingdir" help:"Directory with the python and the Valkey of environment.yml. make creates it."`
	Dir     string `help:"Directory for data and logs. Default: a temporary directory, which is kept after a failure."`
}

// librariesCommand uses unmodified libraries for locks, rate limits, sessions and caches against three nodes.
type librariesCommand struct {
	libraryFlags
	Only *regexp.Regexp `default:"." help:"Try only the libraries whose names match."`
}

// library is an entry of the table of libraries in docs/use/redis.md. It has a script or a function.
type library struct {
	name string
	// script gets the arguments PORT LIBRARY STEP, and exits with 0 if the step works. The step "core" is the
	// library's main use, and "more" has its other common calls. The script may listen on $FREE_ADDRESS.
	script  string
	hasMore bool
	use     func(ctx context.Context, address string) error
}

var libraries = []library{
	{name: "redsync", use: withGoRedis(useRedsync)},
	{name: "redislock", use: withGoRedis(useRedislock)},
	{name: "redlock", script: "libraries.mjs"},
	{name: "redis-py-lock", script: "libraries.py"},
	{name: "redis-semaphore", script: "libraries.mjs"},
	{name: "symfony-lock", script: "frameworks.php"},
	{name: "redis_rate", use: withGoRedis(useRedisRate)},
	{name: "rate-limiter-flexible", script: "libraries.mjs"},
	{name: "rate-limit-redis", script: "libraries.mjs"},
	{name: "rolling-rate-limiter", script: "libraries.mjs"},
	{name: "limits", script: "libraries.py", hasMore: true},
	{name: "rack-attack", script: "libraries.rb"},
	{name: "laravel-limiter", script: "frameworks.php", hasMore: true},
	{name: "connect-redis", script: "libraries.mjs"},
	{name: "phpredis", script: "phpredis.php", hasMore: true},
	{name: "scs", use: useSCS},
	{name: "symfony-session", script: "frameworks.php"},
	{name: "flask-session", script: "libraries.py"},
	{name: "redis-rack", script: "libraries.rb"},
	{name: "django", script: "libraries.py", hasMore: true},
	{name: "django-redis", script: "libraries.py", hasMore: true},
	{name: "rails-cache", script: "libraries.rb"},
	{name: "keyv", script: "libraries.mjs", hasMore: true},
	{name: "go-redis-cache", use: withGoRedis(useCache)},
	{name: "flask-caching", script: "libraries.py"},
	{name: "laravel-cache", script: "frameworks.php"},
	{name: "symfony-cache", script: "frameworks.php", hasMore: true},
	{name: "redis-rank", script: "libraries.mjs"},
	{name: "redis-cli", script: "tools.sh", hasMore: true},
	{name: "redis-benchmark", script: "tools.sh"},
	{name: "redis_exporter", script: "tools.sh"},
}

// Run prints a line for each library, and fails unless all pass.
func (c *librariesCommand) Run(ctx context.Context) error {
	return cli.InDirectory(c.Dir, false, func(dir string) error {
		return cluster.Run(ctx, cluster.Options{Dir: dir, Redis: true}, func(holdfast *cluster.Cluster) error {
			var results []error
			for i, l := range libraries {
				if !c.Only.MatchString(l.name) {
					continue
				}
				outcome := "pass"
				err := c.try(ctx, l, holdfast.Nodes[i%len(holdfast.Nodes)].RedisAddr)
				if err != nil {
					outcome = "FAIL"
					err = fmt.Errorf("%s: %w", l.name, err)
				}
				fmt.Println(outcome, l.name)
				results = append(results, err)
			}
			if len(results) == 0 {
				return fmt.Errorf("no library matches %q", c.Only)
			}
			return errors.Join(append(results, holdfast.UnexpectedExit())...)
		})
	})
}

func (c *librariesCommand) try(ctx context.Context, l library, address string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	if l.use != nil {
		return l.use(ctx, address)
	}
	if err := c.runStep(ctx, l, "core", address); err != nil || !l.hasMore {
		return err
	}
	return c.runStep(ctx, l, "more", address)
}

func (c *librariesCommand) runStep(ctx context.Context, l library, step, address string) error {
	free, err := cluster.FreeAddresses(1)
	if err != nil {
		return err
	}
	interpreters := map[string]string{".mjs": "node", ".py": filepath.Join(c.Tools, "python"), ".rb": "ruby", ".php": "php", ".sh": "bash"}
	_, port, _ := net.SplitHostPort(address)
	cmd := exec.CommandContext(ctx, interpreters[filepath.Ext(l.script)], filepath.Join(c.Scripts, l.script), port, l.name, step)
	cmd.Env = append(os.Environ(), "FREE_ADDRESS="+free[0])
	cmd.WaitDelay = 10 * time.Second
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("step %s: %w\n%s", step, err, out[max(0, len(out)-2000):])
	}
	return nil
}
