package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
)

const (
	subjectConnections = 32
	// subjectsPerRound is how many subjects take part in each comparison of the kinds of token.
	subjectsPerRound = 10_000
)

// subjectsCommand lets many users sign in while all coordinators are down, and compares the cost of their tokens with
// that of a stored one. Any unexpected response fails the measurement.
type subjectsCommand struct {
	Subjects int   `default:"100000" help:"Number of users, each with a token and a key."`
	Limit    int64 `default:"512" help:"Enforced memory limit of each server, in MiB."`
	Rounds   int   `default:"9" help:"Rounds of each kind of token."`
	Forgers  int   `default:"200" help:"Connections that send forged tokens in the last round."`
	bench.ClusterFlags
}

// Run prints a line for each phase.
func (s *subjectsCommand) Run(ctx context.Context) (err error) {
	var cgroups []*machine.Cgroup
	defer func() {
		for _, cgroup := range cgroups {
			err = errors.Join(err, cgroup.Close())
		}
	}()

	o := s.Options(3)
	o.Secure = true
	o.Place = func(string) (string, []string, error) {
		cgroup, err := machine.NewCgroup(s.Limit<<20, 0)
		if err != nil {
			return "", nil, err
		}
		cgroups = append(cgroups, cgroup)
		return "127.0.0.1", cgroup.Command(), nil
	}

	return cluster.Run(ctx, o, func(c *cluster.Cluster) error {
		// HTTP/1 is the cheaper protocol for the server, so it makes the cost of a token stand out most.
		connections := s.Forgers + subjectConnections
		transport := &http.Transport{DialTLSContext: c.Client.DialHTTP, MaxIdleConnsPerHost: connections}
		defer transport.CloseIdleConnections()
		u := &subjects{cluster: c, client: &http.Client{Transport: transport, Timeout: time.Minute}}
		if err := u.prepare(ctx, s.Subjects); err != nil {
			return err
		}

		if err := u.signInAll(ctx); err != nil {
			return err
		}
		if err := u.compareTokens(ctx, s.Rounds); err != nil {
			return err
		}
		return u.readBesideForgers(ctx, s.Forgers)
	})
}

// subjects sends the requests of the users. Each user always calls the same node.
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

// prepare creates the policy, kills the coordinators, and signs the tokens.
func (u *subjects) prepare(ctx context.Context, count int) error {
	key, err := signedtoken.GenerateKey()
	if err != nil {
		return err
	}
	issuer := adminjson.SetIssuer{Name: "https://login.example.com", Audience: "hf", Role: "web", Keys: key.KeySet()}
	role := admin.Role{Name: "web", Grants: []admin.Grant{{Prefix: "users/$sub/", Verbs: admin.Read | admin.Write}}}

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
	for _, coordinator := range u.cluster.Coordinators {
		if err := coordinator.Kill(); err != nil {
			return err
		}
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
		cpu, err := u.round(ctx, method, len(u.tokens), u.signedToken)
		if err != nil {
			return err
		}
		fmt.Printf("%s by each of %d subjects, without coordinators: %v of CPU time each\n", method, len(u.tokens), cpu)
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
	var times [2][]time.Duration
	for range rounds {
		for kind, token := range []func(int) string{u.storedToken, u.signedToken} {
			cpu, err := u.round(ctx, http.MethodGet, min(subjectsPerRound, len(u.tokens)), token)
			if err != nil {
				return err
			}
			times[kind] = append(times[kind], cpu)
		}
	}

	stored := slices.Sorted(slices.Values(times[0]))[rounds/2]
	signed := slices.Sorted(slices.Values(times[1]))[rounds/2]
	fmt.Printf("GET: %v with a stored token, %v with a cached signed token: %.2f times\n",
		stored, signed, float64(signed)/float64(stored))
	return nil
}

// readBesideForgers lets all users read while forged tokens arrive from the same address.
func (u *subjects) readBesideForgers(ctx context.Context, forgers int) error {
	first, second := u.tokens[0], u.tokens[1]
	forged := first[:strings.LastIndex(first, ".")] + second[strings.LastIndex(second, "."):]

	var flood errgroup.Group
	var isOver atomic.Bool
	var sent atomic.Int64
	for forger := range forgers {
		flood.Go(func() (err error) {
			for err == nil && !isOver.Load() {
				sent.Add(1)
				err = u.send(ctx, http.MethodGet, forger, forged, http.StatusUnauthorized)
			}
			return err
		})
	}

	cpu, err := u.round(ctx, http.MethodGet, len(u.tokens), u.signedToken)
	isOver.Store(true)
	if err := errors.Join(err, flood.Wait()); err != nil {
		return err
	}
	fmt.Printf("GET by each subject beside %d forged tokens: %v each\n", sent.Load(), cpu)
	return nil
}

// round sends one request for each of the first users, and returns the nodes' CPU time per request.
func (u *subjects) round(ctx context.Context, method string, users int, token func(int) string) (time.Duration, error) {
	want := http.StatusOK
	if method == http.MethodPut {
		want = http.StatusCreated
	}
	before, err := u.cpuTime()
	if err != nil {
		return 0, err
	}

	requests, ctx := errgroup.WithContext(ctx)
	requests.SetLimit(subjectConnections)
	for user := range users {
		requests.Go(func() error { return u.send(ctx, method, user, token(user), want) })
	}
	if err := requests.Wait(); err != nil {
		return 0, err
	}

	after, err := u.cpuTime()
	return (after - before) / time.Duration(users), err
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
func (u *subjects) send(ctx context.Context, method string, user int, token string, want int) error {
	var value io.Reader
	if method == http.MethodPut {
		value = strings.NewReader(subjectName(user))
	}
	node := u.cluster.Nodes[user%len(u.cluster.Nodes)]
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
	if response.StatusCode != want {
		return fmt.Errorf("%s of user %d: got %d %s, want %d", method, user, response.StatusCode, body, want)
	}
	return err
}
