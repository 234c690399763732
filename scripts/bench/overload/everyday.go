package main

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/scripts/internal/network"
)

// The everyday clients use a node of this build and a node of a reference build, which run side by side. Each case
// takes samples from the two in turn, so that a busy machine slows both, and then compares the medians.
const (
	// A case takes at least minSamples of each build, and continues until samplingTime has passed. It takes
	// closeSamples if the ratio is close to its limit, on either side, because noise could then decide the verdict.
	minSamples   = 3
	closeSamples = 9
	samplingTime = 1500 * time.Millisecond
	// sampleTimeout ends a sample that hangs.
	sampleTimeout = 30 * time.Second

	// failingRatio is the slowdown at which a case fails, unless the difference is within noiseMilliseconds, which
	// a single wait for a CPU can cause.
	failingRatio      = 2
	noiseMilliseconds = 2
	// orderedRatio replaces failingRatio for pipelines of writes if only this build keeps their order. That takes a
	// transaction across partitions, for which the rate may fall to 0.35.
	orderedRatio = 1 / 0.35

	rowFormat = "%-60s %11s %11s %6s%s\n"
)

type everydayCommand struct {
	Old    string  `required:"" type:"existingfile" help:"The holdfast binary that is the reference."`
	Binary string  `default:"bin/holdfast" type:"existingfile" help:"The holdfast binary under test."`
	Limits []int64 `default:"512,2048" help:"Memory limits of the nodes, in MiB."`
	Only   string  `placeholder:"REGEXP" help:"Run only the cases whose names match."`
	Dir    string  `help:"Directory for data and logs. Default: a temporary directory."`

	hosts map[link]string // the address of the nodes, by link
}

// Run runs all cases, also after a failure.
func (c *everydayCommand) Run(ctx context.Context) (err error) {
	only, err := regexp.Compile(c.Only)
	if err != nil {
		return fmt.Errorf("--only: %w", err)
	}

	links, err := network.New()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, links.Close()) }()
	c.hosts = map[link]string{local: links.Host()}
	for _, control := range congestionControls {
		for _, l := range []link{near.with(control), far.with(control)} {
			if c.hosts[l], err = links.Mirror(l.roundTrip, l.congestionControl); err != nil {
				return err
			}
		}
	}

	return cli.InDirectory(c.Dir, false, func(dir string) (errs error) {
		hasMatch := false
		for _, limit := range c.Limits {
			byFlag := map[string][]everydayCase{}
			for _, one := range everydayCases(limit) {
				if only.MatchString(one.name) {
					byFlag[one.nodeFlag] = append(byFlag[one.nodeFlag], one)
					hasMatch = true
				}
			}

			for _, flag := range slices.Sorted(maps.Keys(byFlag)) {
				fmt.Printf("\n"+rowFormat, fmt.Sprintf("-- nodes of %d MiB %s", limit, flag), "reference", "this build", "ratio", "")
				errs = errors.Join(errs, c.withNode(ctx, c.Old, dir, limit, flag, func(reference *everydayNode) error {
					return c.withNode(ctx, c.Binary, dir, limit, flag, func(current *everydayNode) error {
						return compareBuilds(ctx, byFlag[flag], reference, current)
					})
				}))
			}
		}
		if !hasMatch {
			return fmt.Errorf("--only: no case matches %q", c.Only)
		}
		return errs
	})
}

// everydayNode is a target of one node, which its clients reach at several distances.
type everydayNode struct {
	*target
	hosts           map[link]string
	ordersPipelines bool // the build runs a pipeline's commands in order
}

// withNode starts and fills a node, calls use, and stops the node. It omits the flag if the binary is too old for it.
func (c *everydayCommand) withNode(ctx context.Context, binary, dir string, limit int64, flag string, use func(*everydayNode) error) (err error) {
	t := &target{binary: binary, limit: limit * mib, cgroups: map[string]*machine.Cgroup{}, roots: x509.NewCertPool()}
	defer func() {
		for _, cgroup := range t.cgroups {
			err = errors.Join(err, cgroup.Close())
		}
	}()

	o := cluster.Options{Binary: binary, Coordinators: 1, Nodes: 1, Partitions: 16, Secure: true, Redis: true}
	o.Place = func(name string) (string, []string, error) {
		_, command, err := t.place(name)
		return c.hosts[local], command, err
	}
	if o.Dir, err = os.MkdirTemp(dir, "holdfast-cluster-"); err != nil {
		return err
	}
	if t.Cluster, err = cluster.New(o); err != nil {
		return err
	}
	defer func() {
		t.Kill()() // a graceful stop would take seconds
		t.Close()
	}()
	t.nodes = t.Nodes
	node := t.nodes[0]

	help, err := t.run(ctx, "node", "--help")
	if err != nil {
		return err
	}
	if name, _, hasFlag := strings.Cut(flag, "="); hasFlag && strings.Contains(help, name) {
		node.Args = append(node.Args, flag)
	}
	hosts := append(slices.Collect(maps.Values(c.hosts)), t.tlsConfig().ServerName)
	if err := cluster.WriteCertificate(t.CA, node.Certs, node.Role(), node.Name, hosts...); err != nil {
		return err
	}

	n := &everydayNode{t, c.hosts, strings.Contains(help, "--redis-pipeline-order")}
	for _, step := range []func(context.Context) error{n.start, t.createCredentials, n.fillEverydayKeys} {
		if err := step(ctx); err != nil {
			return fmt.Errorf("prepare a node of %s: %w", binary, err)
		}
	}
	return use(n)
}

// start starts the processes that are not running, and waits until the node serves all partitions.
func (n *everydayNode) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := n.Start(); err != nil {
		return err
	}
	return errors.Join(n.WaitReady(ctx), n.WaitBalanced(ctx))
}

// compareBuilds prints a row for each case.
func compareBuilds(ctx context.Context, cases []everydayCase, reference, current *everydayNode) (errs error) {
	for _, one := range cases {
		// If a case has killed the reference, the remaining ones must still be compared.
		if err := reference.start(ctx); err != nil {
			return errors.Join(errs, err)
		}

		result := comparison{paysForOrder: one.pipelinesWrites && !reference.ordersPipelines}
		for began := time.Now(); result.needsSample(time.Since(began)); {
			result.reference.addSample(ctx, one, reference)
			result.current.addSample(ctx, one, current)
		}

		fmt.Print(result.row(one.name))
		if err := result.verdict(); err != nil {
			errs = errors.Join(errs, fmt.Errorf("%d MiB: %s: %w", current.limit/mib, one.name, err))
		}
		if err := cmp.Or(ctx.Err(), current.checkKills(), current.UnexpectedExit()); err != nil {
			return errors.Join(errs, err)
		}
	}
	return errs
}

// series contains the samples of one build in one case. The first error ends it.
type series struct {
	milliseconds []float64
	err          error
}

func (s *series) addSample(ctx context.Context, one everydayCase, n *everydayNode) {
	if s.err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel() // this closes the sample's connections

	took, err := one.measure(ctx, n)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("unfinished after %v: %w", sampleTimeout, err)
	}
	s.milliseconds = append(s.milliseconds, took)
	s.err = err
}

func (s *series) median() float64 { return bench.Median(s.milliseconds) }

// String implements fmt.Stringer.
func (s *series) String() string {
	if s.err != nil {
		return "error"
	}
	return fmt.Sprintf("%.1f ms", s.median())
}

// comparison is the result of a case.
type comparison struct {
	reference, current series
	paysForOrder       bool
}

// limit returns the slowdown at which the case fails.
func (c *comparison) limit() float64 {
	if c.paysForOrder {
		return orderedRatio
	}
	return failingRatio
}

// errSlower means that this build has reached the limit of its slowdown.
var errSlower = errors.New("slower than the reference")

func (c *comparison) hasRatio() bool { return c.reference.err == nil && c.current.err == nil }
func (c *comparison) ratio() float64 { return c.current.median() / c.reference.median() }

func (c *comparison) needsSample(elapsed time.Duration) bool {
	samples := len(c.current.milliseconds)
	if samples < minSamples || elapsed < samplingTime {
		return c.current.err == nil
	}
	isClose := c.hasRatio() && c.ratio() > 0.8*c.limit() && c.ratio() < 1.2*c.limit()
	return isClose && samples < closeSamples
}

// verdict returns why the case fails, or nil. If the reference has failed, only an error of this build counts.
func (c *comparison) verdict() error {
	if c.hasRatio() && c.ratio() >= c.limit() && c.current.median()-c.reference.median() > noiseMilliseconds {
		return fmt.Errorf("%.1f times %w", c.ratio(), errSlower)
	}
	return c.current.err
}

func (c *comparison) row(name string) string {
	ratio := "-"
	if c.hasRatio() {
		ratio = fmt.Sprintf("%.2f", c.ratio())
	}

	var notes string
	if c.verdict() != nil {
		notes = "  FAILED"
	}
	if c.reference.err != nil {
		notes += fmt.Sprint("\n    reference: ", c.reference.err)
	}
	if c.current.err != nil {
		notes += fmt.Sprint("\n    this build: ", c.current.err)
	}
	return fmt.Sprintf(rowFormat, name, &c.reference, &c.current, ratio, notes)
}
