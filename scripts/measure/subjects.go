package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	subjectConnections = 32
	// pooledConnections limits the connections that users and forgers share. A node of 512 MiB gives an address 256.
	pooledConnections = 240
	// subjectsPerRound is how many subjects take part in each comparison of the kinds of token.
	subjectsPerRound = 10_000
)

// subjectsCommand lets many users sign in while all coordinators are down, and compares the cost of their tokens with
// that of a stored one. Any unexpected response fails the measurement.
type subjectsCommand struct {
	Subjects int   `default:"100000" help:"Number of users, each with a token and a key."`
	Limit    int64 `default:"512" help:"Enforced memory limit of each server, in MiB."`
	Rounds   int   `default:"9" help:"Rounds of each kind of token."`
	Forged   int   `default:"1000" help:"Forged tokens per second during a flood."`
	bench.ClusterFlags
}

// Validate is called by kong.
func (s *subjectsCommand) Validate() error {
	if s.Subjects < 2 || s.Rounds < 1 || s.Forged < 1 {
		return errors.New("want at least two --subjects, and positive values for --rounds and --forged")
	}
	return nil
}

// runLimited runs a cluster with TLS and authorization, each of whose servers is limited to this many MiB.
func runLimited(ctx context.Context, o cluster.Options, limit int64, run func(*cluster.Cluster) error) (err error) {
	var cgroups []*machine.Cgroup
	defer func() {
		for _, cgroup := range cgroups {
			err = errors.Join(err, cgroup.Close())
		}
	}()

	o.Secure = true
	o.Place = func(string) (string, []string, error) {
		cgroup, err := machine.NewCgroup(limit<<20, 0)
		if err != nil {
			return "", nil, err
		}
		cgroups = append(cgroups, cgroup)
		return "127.0.0.1", cgroup.Command(), nil
	}
	return cluster.Run(ctx, o, run)
}

// Run prints a line for each phase.
func (s *subjectsCommand) Run(ctx context.Context) error {
	return runLimited(ctx, s.Options(3), s.Limit, func(c *cluster.Cluster) error {
		// HTTP/1 is the cheaper protocol for the server, so it makes the cost of a token stand out most.
		transport := &http.Transport{
			DialTLSContext:      c.Client.DialHTTP,
			MaxConnsPerHost:     pooledConnections,
			MaxIdleConnsPerHost: pooledConnections,
		}
		defer transport.CloseIdleConnections()
		u := &subjects{cluster: c, client: &http.Client{Transport: transport, Timeout: time.Minute}}
		if err := u.prepare(ctx, s.Subjects, "users/$sub/"); err != nil {
			return err
		}
		for _, coordinator := range c.Coordinators {
			if err := coordinator.Kill(); err != nil {
				return err
			}
		}

		if err := u.signInAll(ctx); err != nil {
			return err
		}
		if err := u.compareTokens(ctx, s.Rounds); err != nil {
			return err
		}
		return u.compareFlood(ctx, s.Rounds, s.Forged)
	})
}

// subjects sends the requests of the users. All of them call the first node, which must therefore cache every token.
type subjects struct {
	cluster *cluster.Cluster
	client  *http.Client
	tokens  []string // the signed token of each user
	stored  string   // a stored token for the keys of all users
}

// subjectName returns a name that is as long as a UUID.
func subjectName(user int) string { return fmt.Sprintf("%036d", user) }

func (u *subjects) signedToken(user int) string { return u.tokens[user] }
func (u *subjects) storedToken(int) string      { return u.stored }

// prepare creates the policy and signs the tokens. Each user is granted the prefix, which contains $sub.
func (u *subjects) prepare(ctx context.Context, count int, prefix string) error {
	key, err := signedtoken.GenerateKey()
	if err != nil {
		return err
	}
	issuer := adminjson.SetIssuer{Name: "https://login.example.com", Audience: "hf", Role: "web", Keys: key.KeySet()}
	verbs := admin.Read | admin.Write | admin.List | admin.Watch
	role := admin.Role{Name: "web", Grants: []admin.Grant{{Prefix: prefix, Verbs: verbs}}}

	for _, call := range []func(context.Context, *admin.Client) (any, error){
		func(ctx context.Context, c *admin.Client) (any, error) { return c.SetRole(ctx, role) },
		func(ctx context.Context, c *admin.Client) (any, error) { return c.SetIssuer(ctx, issuer) },
		func(ctx context.Context, c *admin.Client) (any, error) {
			token, err := c.CreateToken(ctx, "admin", time.Hour)
			u.stored = token.Text
			return token, err
		},
	} {
		if err := u.cluster.Send(ctx, cluster.NewCommand("change the RBAC policy", call)); err != nil {
			return err
		}
	}

	if err := u.cluster.WaitBalanced(ctx); err != nil {
		return err
	}

	u.tokens = make([]string, count)
	for user := range u.tokens {
		u.tokens[user], err = key.Sign(issuer.Name, issuer.Audience, subjectName(user), time.Now().Add(time.Hour))
		if err != nil {
			return err
		}
	}
	return nil
}

// signInAll lets every user write a key and then read it.
func (u *subjects) signInAll(ctx context.Context) error {
	for _, method := range []string{http.MethodPut, http.MethodGet} {
		cost, err := u.round(ctx, method, len(u.tokens), u.signedToken)
		if err != nil {
			return err
		}
		fmt.Printf("%s by each of %d subjects, without coordinators: %v\n", method, len(u.tokens), cost)
	}

	for _, node := range u.cluster.Nodes {
		_, anonymous, err := node.MemoryByKind()
		if err != nil {
			return err
		}
		fmt.Printf("%s uses %d MiB outside the page cache\n", node.Name, anonymous>>20)
	}
	return nil
}

// compareTokens reads the same keys with both kinds of token in turn, and prints the medians.
func (u *subjects) compareTokens(ctx context.Context, rounds int) error {
	var costs [2][]roundCost
	for range rounds {
		for kind, token := range []func(int) string{u.storedToken, u.signedToken} {
			cost, err := u.round(ctx, http.MethodGet, min(subjectsPerRound, len(u.tokens)), token)
			if err != nil {
				return err
			}
			costs[kind] = append(costs[kind], cost)
		}
	}

	stored := medianCost(costs[0]).cpu
	signed := medianCost(costs[1]).cpu
	fmt.Printf("GET: %v with a stored token, %v with a cached signed token: %.2f times\n",
		stored, signed, float64(signed)/float64(stored))
	return nil
}

// compareFlood lets signed-in users read with and without a flood of forged tokens, and prints the medians.
func (u *subjects) compareFlood(ctx context.Context, rounds, perSecond int) error {
	users := min(subjectsPerRound, len(u.tokens))
	var quiet, flooded []roundCost
	for range rounds {
		alone, err := u.round(ctx, http.MethodGet, users, u.signedToken)
		if err != nil {
			return err
		}

		stop := u.startFlood(ctx, perSecond)
		beside, err := u.round(ctx, http.MethodGet, users, u.signedToken)
		if err := errors.Join(err, stop()); err != nil {
			return err
		}
		quiet = append(quiet, alone)
		flooded = append(flooded, beside)
	}

	fmt.Printf("GET without a flood: %v\n", medianCost(quiet))
	fmt.Printf("GET beside %d forged tokens per second: %v\n", perSecond, medianCost(flooded))
	return nil
}

// startFlood sends forged tokens at a fixed rate, however slow the responses are. They share the users' address and
// pool of connections, as they would behind a proxy.
func (u *subjects) startFlood(ctx context.Context, perSecond int) (stop func() error) {
	first, second := u.tokens[0], u.tokens[1]
	forged := first[:strings.LastIndex(first, ".")] + second[strings.LastIndex(second, "."):]
	flooding, cancel := context.WithCancel(ctx)

	var flood errgroup.Group
	flood.Go(func() error {
		for next := time.Now(); flooding.Err() == nil; next = next.Add(time.Second / time.Duration(perSecond)) {
			wait.Sleep(flooding, time.Until(next))
			flood.Go(func() error {
				return u.send(ctx, http.MethodGet, 0, forged, http.StatusUnauthorized, http.StatusTooManyRequests)
			})
		}
		return nil
	})
	return func() error {
		cancel()
		return flood.Wait()
	}
}

// roundCost is the nodes' CPU time and the elapsed time of a round, each divided by the number of requests.
type roundCost struct{ cpu, elapsed time.Duration }

func (c roundCost) String() string {
	return fmt.Sprintf("%d/s, %v of CPU time each", time.Second/c.elapsed, c.cpu)
}

func medianCost(rounds []roundCost) roundCost {
	var cpu, elapsed []time.Duration
	for _, c := range rounds {
		cpu = append(cpu, c.cpu)
		elapsed = append(elapsed, c.elapsed)
	}
	slices.Sort(cpu)
	slices.Sort(elapsed)
	return roundCost{cpu: cpu[len(rounds)/2], elapsed: elapsed[len(rounds)/2]}
}

// round sends one request for each of the first users.
func (u *subjects) round(ctx context.Context, method string, users int, token func(int) string) (roundCost, error) {
	want := http.StatusOK
	if method == http.MethodPut {
		want = http.StatusCreated
	}
	before, err := u.cpuTime()
	if err != nil {
		return roundCost{}, err
	}

	began := time.Now()
	requests, ctx := errgroup.WithContext(ctx)
	requests.SetLimit(subjectConnections)
	for user := range users {
		requests.Go(func() error { return u.send(ctx, method, user, token(user), want) })
	}
	if err := requests.Wait(); err != nil {
		return roundCost{}, err
	}

	after, err := u.cpuTime()
	count := time.Duration(users)
	return roundCost{cpu: (after - before) / count, elapsed: time.Since(began) / count}, err
}

func (u *subjects) cpuTime() (sum time.Duration, _ error) {
	for _, node := range u.cluster.Nodes {
		cpu, err := node.CPU()
		if err != nil {
			return 0, err
		}
		sum += cpu
	}
	return sum, nil
}

// send sends a request for a user's key, and checks its status.
func (u *subjects) send(ctx context.Context, method string, user int, token string, want ...int) error {
	var value io.Reader
	if method == http.MethodPut {
		value = strings.NewReader(subjectName(user))
	}
	node := u.cluster.Nodes[0]
	request, err := http.NewRequestWithContext(ctx, method, node.URL()+"/v1/kv/users/"+subjectName(user)+"/a", value)
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+token)

	response, err := u.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if !slices.Contains(want, response.StatusCode) {
		return fmt.Errorf("%s of user %d: got %d %s, want %d", method, user, response.StatusCode, body, want)
	}
	return err
}
