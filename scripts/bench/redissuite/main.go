// Command redissuite runs the tests of Redis and Valkey against a node, and fails if an outcome
// differs from results.txt. It downloads the tests from Debian's source packages.
//
// The runner does not send DEBUG SET-ACTIVE-EXPIRE, nor settings for Redis's internals. It skips
// assertions about encodings and reference counts, and runs the rest of their tests. The test after
// a failed one gets a new connection. Tests that start servers of their own are left out, which
// includes all tests of WAIT and most of AUTH.
package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

//go:embed unit.tcl
var unitScript []byte

type tool struct {
	List   string         `default:"scripts/bench/redissuite/results.txt" help:"The units to run, and the expected outcome of each test."`
	Cache  string         `default:"bin/tools" help:"The directory that keeps the downloaded archives."`
	Only   *regexp.Regexp `default:"." help:"Run only the units whose names match."`
	Update bool           `help:"Write the outcomes to the list. Then add the missing reasons by hand."`
}

func main() {
	cli.Main("Runs the tests of Redis and Valkey against a node. It needs apt-get and tclsh.", &tool{})
}

func (p *tool) Run(ctx context.Context) error {
	if _, err := exec.LookPath("tclsh"); err != nil {
		return fmt.Errorf("%w: install the package tcl", err)
	}
	text, err := os.ReadFile(p.List)
	if err != nil {
		return err
	}
	units, err := parseList(string(text))
	if err != nil {
		return fmt.Errorf("%s: %w", p.List, err)
	}
	return cli.InDirectory("", false, func(dir string) error { return p.runUnits(ctx, dir, units) })
}

func (p *tool) runUnits(ctx context.Context, dir string, units []unit) error {
	c, err := cluster.New(cluster.Options{Dir: dir, Coordinators: 1, Nodes: 1, Partitions: 16, Redis: true})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Start(); err != nil {
		return err
	}
	if err := c.WaitFullyReplicated(ctx); err != nil {
		return err
	}
	ran := 0
	differences := 0
	for i, want := range units {
		if !p.Only.MatchString(want.name) {
			continue
		}
		got, err := p.runUnit(ctx, dir, c.Nodes[0].RedisAddr, want)
		if err != nil {
			return fmt.Errorf("%s: %w", want.name, err)
		}
		found := got.compare(want)
		fmt.Printf("%-32s %3d pass %3d fail %3d vary %3d left out\n", got.name, got.count(pass), got.count(fail), got.count(vary), got.count(skip))
		for _, difference := range found {
			fmt.Println("    " + difference)
		}
		units[i] = got
		ran++
		differences += len(found)
		if p.Update {
			if err := os.WriteFile(p.List, []byte(formatList(units)), 0o644); err != nil {
				return err
			}
		}
	}
	if ran == 0 {
		return fmt.Errorf("no unit of %s matches %q", p.List, p.Only)
	}
	if differences > 0 {
		return fmt.Errorf("%d tests differed from %s", differences, p.List)
	}
	return c.UnexpectedExit()
}

// runUnit runs the tests of a unit against the server at address.
func (p *tool) runUnit(ctx context.Context, dir, address string, u unit) (unit, error) {
	project, path, _ := strings.Cut(u.name, " ")
	src, ok := sources[project]
	if !ok {
		return unit{}, fmt.Errorf("unknown project %q", project)
	}
	root := filepath.Join(dir, project)
	results := filepath.Join(dir, "results")
	if err := src.unpack(ctx, p.Cache, root); err != nil {
		return unit{}, err
	}
	host, port, err := net.SplitHostPort(address)
	err = errors.Join(err, os.WriteFile(filepath.Join(root, "tests", "holdfast.tcl"), unitScript, 0o644), os.WriteFile(results, nil, 0o644))
	if err != nil {
		return unit{}, err
	}
	cmd := exec.CommandContext(ctx, "tclsh", "tests/test_helper.tcl", "--host", host, "--port", port, "--single", "holdfast",
		"--durable", "--ignore-encoding", "--ignore-digest", "--timeout", "90",
		"--baseport", strconv.Itoa(10_000+rand.IntN(5000))) // the suite does not notice that another run has its port
	cmd.Args = append(cmd.Args, src.flags...)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "UNIT="+path, "RESULTS="+results, "TERM=dumb")
	// The exit code is 1 also after an expected failure, so only the output shows that the unit ran to its end.
	if out, err := cmd.CombinedOutput(); !strings.Contains(string(out), "done]: holdfast") {
		return unit{}, errors.Join(fmt.Errorf("the unit ended early:\n%s", out[max(0, len(out)-2000):]), err)
	}
	text, err := os.ReadFile(results)
	if err != nil {
		return unit{}, err
	}
	got, err := parseList("[" + u.name + "]\n" + string(text))
	if err != nil {
		return unit{}, err
	}
	return got[0], nil
}
