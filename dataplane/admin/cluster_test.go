package admin_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup/restore"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

func errorOf[T any](_ T, err error) error { return err }

// A wrong path or body would fail with ErrInvalid, so a rejection also proves that the server understood the request.
func TestRealServersUnderstandRequests(t *testing.T) {
	t.Parallel()
	demo := startDemoCluster()
	defer demo.stop()
	c := demo.admin
	ctx := t.Context()
	want := func(class, err error) {
		t.Helper()
		if !errors.Is(err, class) {
			t.Errorf("got %v, want %v", err, class)
		}
	}

	want(nil, errorOf(c.Status(ctx)))
	want(nil, errorOf(c.Plan(ctx)))
	want(nil, errorOf(c.Moves(ctx)))
	want(nil, errorOf(c.WaitingPartitions(ctx)))
	want(nil, errorOf(c.BackupMetadata(ctx, c.Servers())))
	filter := mapjson.EventFilter{After: 1, Limit: 1, Node: "n1", Partition: new(partition.ID(0)), Kind: "move"}
	want(nil, errorOf(c.Events(ctx, filter)))

	want(nil, errorOf(c.ChangeRebalancing(ctx, partition.RebalanceChange{Paused: new(true)})))
	want(nil, errorOf(c.ChangeSettings(ctx, partition.SettingsChange{MinInSync: new(1)})))
	want(nil, errorOf(c.SetWeight(ctx, "n1", 2)))
	want(nil, errorOf(c.HoldUpgrade(ctx)))
	want(nil, errorOf(c.FinishUpgrade(ctx)))

	want(admin.ErrInvalid, errorOf(c.SetWeight(ctx, "n1", 0)))
	want(admin.ErrRejected, errorOf(c.CancelMoves(ctx)))
	want(admin.ErrRejected, errorOf(c.RemoveNode(ctx, "n9")))
	want(admin.ErrRejected, errorOf(c.AcceptStart(ctx, "n1", partition.NoStore)))
	want(admin.ErrRejected, errorOf(c.RecoverPartition(ctx, 9, "")))
	want(admin.ErrRejected, errorOf(c.PreviewUnsafeRecovery(ctx, 9, "")))
	want(admin.ErrRejected, errorOf(c.RecoverMap(ctx, nil, 0)))
	want(admin.ErrRejected, errorOf(c.AddCoordinator(ctx, "c2", "c1:7081")))
	want(admin.ErrRejected, errorOf(c.ReplaceCoordinator(ctx, "c2", "c1:7081")))
	want(admin.ErrRejected, errorOf(c.MoveCoordinator(ctx, "c2", "c1:7081")))
	want(admin.ErrRejected, errorOf(c.RemoveCoordinator(ctx, "c1")))

	// A preview cannot be confirmed for another incarnation.
	preview := must(c.PreviewLostNode(ctx, "n2"))
	preview.Incarnation++
	want(admin.ErrRejected, errorOf(c.RemoveLostNode(ctx, preview)))

	// Repeating an operation does not apply it again, so the later Undrain stays in effect.
	once := c.WithOperationID("drain-n2")
	want(nil, errorOf(once.Drain(ctx, "n2")))
	want(nil, errorOf(c.Undrain(ctx, "n2")))
	want(admin.ErrSuperseded, c.WaitDrained(ctx, must(once.Drain(ctx, "n2")), nil))
	want(admin.ErrInvalid, errorOf(once.Drain(ctx, "n1")))

	viewer := must(admin.New(admin.Config{
		Servers:      demo.servers,
		Certificates: c.DataConfig().Certificates,
		Token:        client.NewToken(must(c.CreateToken(ctx, "viewer", 0)).Text),
	}))
	defer viewer.Close()
	want(admin.ErrPermissionDenied, errorOf(viewer.Drain(ctx, "n1")))
	want(admin.ErrPermissionDenied, errorOf(viewer.Tokens(ctx)))
}

func TestAPIRequiresDeclarationOfSharedPrefixes(t *testing.T) {
	t.Parallel()
	demo := startDemoCluster()
	defer demo.stop()
	c := demo.admin
	ctx := t.Context()
	key := must(signedtoken.GenerateKey())
	role := func(prefixes ...string) access.Role {
		r := access.Role{Name: "web"}
		for _, prefix := range prefixes {
			r.Grants = append(r.Grants, access.Grant{Prefix: prefix, Verbs: access.Read})
		}
		return r
	}
	issuer := func(shared ...string) adminjson.SetIssuer {
		return adminjson.SetIssuer{Name: "login", Audience: "hf", Role: "web", Keys: key.KeySet(), Shared: shared}
	}
	want := func(class, err error) {
		t.Helper()
		if !errors.Is(err, class) {
			t.Errorf("got %v, want %v", err, class)
		}
	}

	want(nil, errorOf(c.SetRole(ctx, role("users/$sub/", "news/"))))
	want(admin.ErrInvalid, errorOf(c.SetIssuer(ctx, issuer())))
	want(nil, errorOf(c.SetIssuer(ctx, issuer("news/"))))

	want(admin.ErrInvalid, errorOf(c.SetRole(ctx, role("users/", "news/"), "news/")))
	want(nil, errorOf(c.SetRole(ctx, role("news/", "\xff\xfe/"), "\xff\xfe/")))

	// What is shared already needs no declaration, and neither does a restore.
	want(nil, errorOf(c.SetIssuer(ctx, issuer())))
	want(nil, errorOf(c.SetRole(ctx, role("news/"))))
	saved := &access.Policy{Issuers: must(c.Issuers(ctx)).Issuers, Roles: []access.Role{role("users/")}}
	must(c.DeleteRole(ctx, "web", true /* force */))
	want(nil, restore.Policy{Cluster: c, Applied: func(*adminjson.RBACPolicyResult) {}}.Merge(ctx, saved))
}

// withoutRoles is the transport to a coordinator that has not applied any role yet.
type withoutRoles struct{ http.RoundTripper }

func (w withoutRoles) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := w.RoundTripper.RoundTrip(r)
	if err == nil && r.URL.Path == "/v1/roles" {
		resp.Body.Close()
		resp.Body = io.NopCloser(strings.NewReader(`{"roles":[]}`))
		resp.ContentLength = -1
	}
	return resp, err
}

func TestRestoredIssuerSharesPrefixesThatLaggingCoordinatorLacks(t *testing.T) {
	t.Parallel()
	demo := startDemoCluster()
	defer demo.stop()
	ctx := t.Context()

	role := access.Role{Name: "web", Grants: []access.Grant{{Prefix: "news/", Verbs: access.Read}}}
	keys := must(signedtoken.GenerateKey()).KeySet()
	must(demo.admin.SetRole(ctx, role))
	must(demo.admin.SetIssuer(ctx, adminjson.SetIssuer{
		Name: "login", Audience: "hf", Role: "web", Keys: keys, Shared: []string{"news/"},
	}))
	saved := &access.Policy{Issuers: must(demo.admin.Issuers(ctx)).Issuers, Roles: []access.Role{role}}
	must(demo.admin.DeleteRole(ctx, "web", true /* force */))

	direct := &http.Transport{DialTLSContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		raw, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return demo.admin.DataConfig().Certificates.ClientHTTP(ctx, raw, addr)
	}}
	defer direct.CloseIdleConnections()
	lagging := must(admin.New(admin.Config{Servers: []string{"https://" + demo.servers[0]}, Transport: withoutRoles{direct}}))
	defer lagging.Close()

	policy := restore.Policy{Cluster: lagging, Applied: func(*adminjson.RBACPolicyResult) {}}
	if err := policy.Merge(ctx, saved); err != nil {
		t.Errorf("the saved policy was rejected: %v", err)
	}
}

func TestRestoredPolicyKeepsWhatExists(t *testing.T) {
	t.Parallel()
	demo := startDemoCluster()
	defer demo.stop()
	ctx := t.Context()
	must(demo.admin.SetUser(ctx, "ci", "viewer"))

	saved := &access.Policy{
		Roles: []access.Role{{Name: "shop"}},
		Users: []access.User{{Name: "ci", Role: "shop"}, {Name: "web", Role: "shop"}},
		Tokens: []access.Token{
			{ID: "expired", Role: "shop", Secret: access.Hash{1}, ExpiresAt: 1},
			{ID: "valid", Role: "shop", Secret: access.Hash{2}, ExpiresAt: access.TimeOf(time.Now().Add(time.Hour))},
		},
		Revocations: []access.Revocation{{Subject: "client/former"}, {Subject: "node/n1"}},
	}
	policy := restore.Policy{
		Cluster:       demo.admin,
		Applied:       func(*adminjson.RBACPolicyResult) {},
		SkippedServer: func(access.CertificateSubject) {},
	}
	for range 2 { // an interrupted restore runs again
		if err := policy.Merge(ctx, saved); err != nil {
			t.Fatal(err)
		}
	}

	users := must(demo.admin.Users(ctx)).Users
	for _, want := range []access.User{{Name: "ci", Role: "viewer"}, {Name: "web", Role: "shop"}} {
		if !slices.Contains(users, want) {
			t.Errorf("got users %v, want %v among them", users, want)
		}
	}

	tokens := must(demo.admin.Tokens(ctx)).Tokens
	if len(tokens) != 1 || tokens[0].ID != "valid" {
		t.Fatalf("got tokens %v, want only the valid one", tokens)
	}
	if tokens[0].ExpiresAt == access.Never {
		t.Error("the restored token never expires, want an expiry")
	}

	revoked := must(demo.admin.Revocations(ctx)).Revoked
	if len(revoked) != 1 || revoked[0].Subject != "client/former" {
		t.Errorf("got revocations %v, want only client/former", revoked)
	}
}

// An operator creates the second role, user or issuer of the backup after the merge has listed them.
func TestRestoredPolicyKeepsWhatIsCreatedMeanwhile(t *testing.T) {
	t.Parallel()
	demo := startDemoCluster()
	defer demo.stop()
	c := demo.admin
	ctx := t.Context()

	keys := []access.PublicKey{must(signedtoken.GenerateKey()).Public}
	issuer := func(name, audience string) access.Issuer {
		return access.Issuer{Name: name, Audience: audience, Role: name, Keys: keys}
	}
	for _, test := range []struct {
		what   string
		saved  access.Policy
		create func()
		isKept func() bool
	}{
		{
			what:   "role",
			saved:  access.Policy{Roles: []access.Role{{Name: "a"}, {Name: "b", Capability: access.View}}},
			create: func() { must(c.SetRole(ctx, access.Role{Name: "b"})) },
			isKept: func() bool {
				isOwn := func(r access.Role) bool { return r.Name == "b" && r.Capability != access.View }
				return slices.ContainsFunc(must(c.Roles(ctx)).Roles, isOwn)
			},
		},
		{
			what:   "user",
			saved:  access.Policy{Users: []access.User{{Name: "ann", Role: "a"}, {Name: "bob", Role: "a"}}},
			create: func() { must(c.SetUser(ctx, "bob", "b")) },
			isKept: func() bool { return slices.Contains(must(c.Users(ctx)).Users, access.User{Name: "bob", Role: "b"}) },
		},
		{
			what:  "issuer",
			saved: access.Policy{Issuers: []access.Issuer{issuer("a", "saved"), issuer("b", "saved")}},
			create: func() {
				must(c.SetIssuer(ctx, adminjson.SetIssuer{Name: "b", Audience: "own", Role: "b", Keys: signedtoken.FormatKeys(keys)}))
			},
			isKept: func() bool { return must(c.Issuers(ctx)).Issuers[1].Audience == "own" },
		},
	} {
		create := sync.OnceFunc(test.create)
		policy := restore.Policy{Cluster: c, Applied: func(*adminjson.RBACPolicyResult) { create() }}
		if err := policy.Merge(ctx, &test.saved); !errors.Is(err, admin.ErrRejected) {
			t.Errorf("%s: got %v, want a rejection", test.what, err)
		}
		if err := policy.Merge(ctx, &test.saved); err != nil {
			t.Errorf("%s: the second merge: %v", test.what, err)
		}
		if !test.isKept() {
			t.Errorf("the merge has replaced the operator's %s", test.what)
		}
	}
}

// The cluster knows one issuer of the backup as it was, and another under a new role. The third cannot be added,
// because its role is taken, but the subjects of the other two must be revoked by then.
func TestRestoredPolicyRevokesSubjectsOfExistingIssuers(t *testing.T) {
	t.Parallel()
	demo := startDemoCluster()
	defer demo.stop()
	ctx := t.Context()
	key := must(signedtoken.GenerateKey())
	for name, role := range map[string]string{"same": "staff", "moved": "next", "other": "taken"} {
		must(demo.admin.SetRole(ctx, access.Role{Name: role}))
		must(demo.admin.SetIssuer(ctx, adminjson.SetIssuer{Name: name, Audience: "hf", Role: role, Keys: key.KeySet()}))
	}

	keys := []access.PublicKey{key.Public}
	saved := &access.Policy{
		Issuers: []access.Issuer{
			{Name: "conflict", Audience: "hf", Role: "taken", Keys: keys},
			{Name: "moved", Audience: "hf", Role: "web", Keys: keys},
			{Name: "same", Audience: "hf", Role: "staff", Keys: keys},
		},
		Revocations: []access.Revocation{{Subject: "subject/staff/bob"}, {Subject: "subject/web/ada"}},
	}
	policy := restore.Policy{Cluster: demo.admin, Applied: func(*adminjson.RBACPolicyResult) {}}
	if err := policy.Merge(ctx, saved); err == nil {
		t.Error("got no error for an issuer whose role is taken")
	}

	var got []string
	for _, r := range must(demo.admin.Revocations(ctx)).Revoked {
		got = append(got, string(r.Subject))
	}
	if want := []string{"subject/next/ada", "subject/staff/bob"}; !slices.Equal(got, want) {
		t.Errorf("got the revocations %v, want %v", got, want)
	}
}

func TestRestoredRevocationsGiveNoAccess(t *testing.T) {
	t.Parallel()
	demo := startDemoCluster()
	defer demo.stop()
	ctx := t.Context()

	saved := &access.Policy{
		Roles:   []access.Role{{Name: "web"}},
		Users:   []access.User{{Name: "ci", Role: "web"}},
		Issuers: []access.Issuer{{Name: "shop", Audience: "hf", Role: "web"}},
		Revocations: []access.Revocation{
			{Subject: "3f9a"}, {Subject: "client/former"}, {Subject: "node/n1"},
			{Subject: "subject/eve"}, {Subject: "subject/web/ada"},
		},
	}
	policy := restore.Policy{
		Cluster:       demo.admin,
		Applied:       func(*adminjson.RBACPolicyResult) {},
		SkippedServer: func(access.CertificateSubject) {},
	}
	wantRevoked := func(err error, want ...access.CertificateSubject) {
		t.Helper()
		var got []access.CertificateSubject
		for _, r := range must(demo.admin.Revocations(ctx)).Revoked {
			got = append(got, r.Subject)
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("got the revocations %v and the error %v, want %v", got, err, want)
		}
	}

	wantRevoked(policy.MergeCurrentRevocations(ctx, saved), "3f9a", "client/former", "subject/eve")
	wantRevoked(policy.MergeRevocations(ctx, saved), "3f9a", "client/former", "subject/eve", "subject/web/ada")
	if users := must(demo.admin.Users(ctx)).Users; len(users) > 0 {
		t.Errorf("got the users %v, want none", users)
	}
}
