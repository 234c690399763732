package state

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// samplePolicy returns an RBAC policy with every field set.
func samplePolicy() *access.Policy {
	return (&access.Policy{
		Version: 1 << 40, Users: []access.User{{Name: "ci", Role: "reader"}},
		Tokens:      []access.Token{{ID: "a", Role: "reader", Secret: access.Hash{1}, CreatedAt: 2, ExpiresAt: 1 << 42}},
		Roles:       []access.Role{{Name: "reader", Capability: access.View, Grants: []access.Grant{{Prefix: "\xff", Verbs: access.Read}}}},
		Revocations: []access.Revocation{{Subject: "client/x", RevokedAt: 4}},
	}).Signed(access.SigningKey{9})
}

func setUser(name string) ChangeRBACPolicy {
	return ChangeRBACPolicy{Change: access.SetUser{User: access.User{Name: name, Role: "viewer"}}, SigningKey: access.SigningKey{1}}
}

func TestRBACPolicyHasItsOwnVersion(t *testing.T) {
	t.Parallel()
	if got := New().RBACPolicy(); got != nil {
		t.Errorf("before the cluster exists: got %+v, want none", got)
	}

	c := threeReplicas(t, 3)
	first := c.m.RBACPolicy()
	before := c.m.Map()
	if first.Version != 1 {
		t.Errorf("got version %d, want 1", first.Version)
	}

	c.mustApply(setUser("ci"))
	second := c.m.RBACPolicy()
	if c.m.Map() != before {
		t.Error("a change of the RBAC policy changed the map")
	}
	if second.Version != c.index {
		t.Errorf("after the change: got version %d, want %d", second.Version, c.index)
	}
	if len(second.Users) != 1 {
		t.Errorf("after the change: got users %+v, want one", second.Users)
	}
	if len(first.Users) != 0 {
		t.Errorf("got users %+v in the earlier policy, want none", first.Users)
	}

	c.mustReject(ChangeRBACPolicy{Change: access.SetUser{User: access.User{Name: "ci", Role: "typo"}}}, access.ErrUnknownRole)
	if c.m.RBACPolicy() != second {
		t.Error("a rejected change changed the RBAC policy")
	}

	restored, err := Restore(c.m.Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	if got := restored.RBACPolicy().Version; got != second.Version {
		t.Errorf("restored: got version %d, want %d", got, second.Version)
	}
	if got := restored.RBACPolicy().Users; len(got) != 1 {
		t.Errorf("restored: got users %+v, want one", got)
	}
}

// Coordinators that were restored from a backup get the newer policy back from the nodes. They accept it
// only as they have made it.
func TestRestoredCoordinatorsAdoptNewerRBACPolicy(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(setUser("first"))
	backup := c.m.Snapshot()
	c.mustApply(setUser("second"))
	newer := c.m.RBACPolicy()

	restored, err := Restore(backup)
	if err != nil {
		t.Fatal(err)
	}
	c.m = restored

	forged := *newer
	forged.Users = append(forged.Users[:1:1], access.User{Name: "second", Role: "admin"})
	c.mustReject(AdoptRBACPolicy{&forged}, ErrBadSignature)

	c.mustApply(AdoptRBACPolicy{newer})
	if got := c.m.RBACPolicy(); got.Version != newer.Version || len(got.Users) != 2 {
		t.Errorf("got %+v, want %+v", got, newer)
	}
	c.mustReject(AdoptRBACPolicy{newer}, ErrStale)

	c.index = 1 // the log of the restored group is shorter
	c.mustApply(setUser("third"))
	if got := c.m.RBACPolicy(); got.Version <= newer.Version {
		t.Errorf("got version %d, want more than %d", got.Version, newer.Version)
	}
}

// Without a key, a node could give itself any permissions. Only an operator who restores or recreates the
// coordinators allows it.
func TestRBACPolicyWithoutKeyNeedsOperator(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustReject(AdoptRBACPolicy{samplePolicy()}, ErrBadSignature)

	recreated := &cluster{t: t, m: New()}
	recreated.mustApply(CreateCluster{ClusterID: "c", Application: "holdfast", Settings: c.m.Map().Settings, Recreated: true})

	for name, h := range map[string]*cluster{"restored": newBackupCluster(threeReplicas(t, 3)).cluster, "recreated": recreated} {
		if name == "restored" {
			h.mustApply(ReportRestore{LastEntry: RaftPosition{Term: 1, Index: h.index}, Term: 2})
		}
		for i := range 3 {
			h.apply(reportOf(c.m.Map(), i+1, false))
		}

		h.mustReject(AdoptRBACPolicy{samplePolicy()}, ErrBadSignature)
		h.mustReject(setUser("x"), ErrMapFrozen)
		p, err := h.m.PlanRecovery(nil)
		if err != nil || !h.m.HasLostRBACPolicy() {
			t.Fatalf("%s: got %v, want that the operator decides about the RBAC policy", name, err)
		}

		h.mustApply(RecoverMap{ReportsRevision: p.ReportsRevision, RBACPolicy: samplePolicy()})
		if got := h.m.RBACPolicy(); len(got.Tokens) != 1 || got.Version <= samplePolicy().Version {
			t.Errorf("%s: got %+v, want the policy of RecoverMap in a later version", name, got)
		}

		// A node can freeze the map, also after an earlier restore. It must not get permissions that way.
		h.mustApply(ReportForeignMap{Stamp: partition.Stamp{Version: 1 << 40, History: 5}})
		forged := samplePolicy()
		forged.Version = 1 << 50
		h.mustReject(AdoptRBACPolicy{forged}, ErrBadSignature)

		for i := range 3 {
			h.apply(reportOf(h.m.Map(), i+1, false))
		}
		if p, err = h.m.PlanRecovery(nil); err != nil || h.m.HasLostRBACPolicy() {
			t.Fatalf("%s: got %v, want that the coordinators have their RBAC policy", name, err)
		}
		h.mustReject(RecoverMap{ReportsRevision: p.ReportsRevision, RBACPolicy: forged}, ErrBadSignature)
	}
}

// A stolen node key can freeze the map. Its certificate can still be revoked, and stays revoked when the
// coordinators adopt a newer policy.
func TestCertificatesAreRevokedWhileMapIsFrozen(t *testing.T) {
	t.Parallel()
	for name, first := range map[string]Command{"with a key": setUser("first"), "without a key": ConfirmReplicas{}} {
		c := threeReplicas(t, 3)
		c.mustApply(first)
		backup := c.m.Snapshot()
		c.mustApply(setUser("second"))
		newer := c.m.RBACPolicy()

		restored, err := Restore(backup)
		if err != nil {
			t.Fatal(err)
		}
		c.m = restored
		c.mustApply(ReportRestore{LastEntry: RaftPosition{Term: 1, Index: c.index - 1}, Term: 2})

		c.mustReject(setUser("x"), ErrMapFrozen)
		c.mustApply(ChangeRBACPolicy{Change: access.RevokeCertificate{Revocation: access.Revocation{Subject: "node/n3"}}, SigningKey: access.SigningKey{2}})
		if !c.m.RBACPolicy().IsRevoked("node/n3", "") {
			t.Errorf("%s: the certificate is not revoked", name)
		}

		newer.Version += 1 << 20 // the lost history was longer
		newer = newer.Signed(access.SigningKey{1})
		if name == "with a key" {
			c.mustApply(AdoptRBACPolicy{newer})
		} else {
			c.m.bookkeeping.restorePolicy(newer, partition.LatestClusterVersion) // as RecoverMap does
		}

		got := c.m.RBACPolicy()
		if got.Version <= newer.Version {
			t.Errorf("%s: got version %d, want more than %d", name, got.Version, newer.Version)
		}
		if !got.IsRevoked("node/n3", "") {
			t.Errorf("%s: the newer policy has undone the revocation", name)
		}
		if len(got.Users) != len(newer.Users) {
			t.Errorf("%s: got users %+v, want %+v", name, got.Users, newer.Users)
		}
		if name == "with a key" && !got.HasSignature(access.SigningKey{1}) {
			t.Errorf("%s: the policy has no valid signature", name)
		}
	}
}

// The data of a node whose certificate was revoked by mistake is not lost, although RecoverMap ignores its report.
func TestCertificatesAreUnrevokedWhileMapIsFrozen(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(ReportForeignMap{Stamp: partition.Stamp{Version: 1 << 40, History: 5}})
	for i := range 3 {
		c.apply(reportOf(c.m.Map(), i+1, false))
	}

	missing := func() []partition.NodeID {
		p, err := c.m.PlanRecovery(nil)
		if err != nil {
			t.Fatal(err)
		}
		return p.MissingNodes
	}

	c.mustApply(ChangeRBACPolicy{Change: access.RevokeCertificate{Revocation: access.Revocation{Subject: "node/n2"}}})
	if got := missing(); !slices.Equal(got, []partition.NodeID{"n2"}) {
		t.Errorf("got the missing nodes %v, want n2", got)
	}

	c.mustApply(ChangeRBACPolicy{Change: access.UnrevokeCertificate{Subject: "node/n2"}})
	if got := missing(); len(got) != 0 {
		t.Errorf("after its certificate is accepted: got the missing nodes %v, want none", got)
	}
}

func TestRecoverMapSupersedesRBACPolicies(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(setUser("first"))
	lost := c.m.RBACPolicy()
	c.m.bookkeeping.supersedePolicy() // as RecoverMap does
	if got := c.m.RBACPolicy(); got.Version < lost.Version+partition.RecoveryVersionGap || !got.HasSignature(access.SigningKey{1}) {
		t.Errorf("got %+v, want a signed policy far above version %d", got, lost.Version)
	}
	c.mustReject(AdoptRBACPolicy{lost}, ErrStale)
	if err := c.m.CheckAdoptRBACPolicy(lost); !errors.Is(err, ErrStale) {
		t.Errorf("got %v, want %v", err, ErrStale)
	}
}

func TestRevocationFitsPolicyThatAnEarlierReleaseFilled(t *testing.T) {
	t.Parallel()
	full := &access.Policy{Version: 1}
	for i := 0; full.CheckSize(access.LegacyMaxPolicySize) == nil; i++ {
		full.Tokens = append(full.Tokens, access.Token{ID: fmt.Sprintf("%05d", i), Role: "viewer"})
	}
	full.Tokens = full.Tokens[1:]
	revoke := access.RevokeCertificate{Revocation: access.Revocation{Subject: "coordinator/c3"}}

	for version, want := range map[partition.ClusterVersion]error{
		partition.ClusterVersion3: access.ErrInvalid, // a coordinator of 0.3.0 rejects the same entry
		partition.ClusterVersion4: nil,
	} {
		c := &cluster{t: t, m: New()}
		settings := partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1}
		c.mustApply(CreateCluster{ClusterID: "c", Application: "holdfast", Settings: settings, ClusterVersion: version})
		c.m.bookkeeping.setPolicy(full)

		_, admitted := full.Admit(revoke, 1, maxPolicySize(version))
		applied := c.apply(ChangeRBACPolicy{Change: revoke, SigningKey: access.SigningKey{1}}).Err
		if !errors.Is(admitted, want) || !errors.Is(applied, want) {
			t.Errorf("cluster version %d: admission %v, effect %v; want %v", version, admitted, applied, want)
		}
		if _, err := Restore(c.m.Snapshot()); err != nil {
			t.Error(err)
		}
	}
}

// Below cluster version 4, issuers and limits cannot be created. Coordinators that were restored from such a version
// must nevertheless keep those that they take back from the nodes.
func TestIssuersAndLimitsAtEarlierClusterVersion(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	if v := c.m.Map().ClusterVersion; v >= partition.ClusterVersion4 {
		t.Fatalf("the test cluster is at cluster version %d", v)
	}
	c.mustApply(setUser("first"))
	c.mustApply(ChangeRBACPolicy{Change: access.SetRole{Role: access.Role{Name: "web"}}})

	for _, change := range []access.Change{
		access.SetIssuer{Issuer: access.Issuer{Name: "a", Audience: "b", Role: "web", Keys: []access.PublicKey{{ID: "c"}}}},
		access.SetRole{Role: access.Role{Name: "web", Limits: access.Limits{Requests: 1}}},
		access.RevokeCertificate{Revocation: access.Revocation{Subject: "subject/ada"}},
	} {
		if checkPolicyChange(change, partition.ClusterVersion3) == nil {
			t.Errorf("%+v is allowed at cluster version 3", change)
		}

		newer, err := c.m.RBACPolicy().Apply(change, 1000, 1)
		if err != nil {
			t.Fatal(err)
		}
		newer = newer.Signed(access.SigningKey{1})
		command, err := Decode(encode(partition.ClusterVersion3, AdoptRBACPolicy{newer}))
		if err != nil {
			t.Fatal(err)
		}

		m, _ := Restore(c.m.Snapshot())
		if r := m.apply(c.index+1, command, ""); r.Err != nil {
			t.Fatal(r.Err)
		}
		m, err = Restore(m.Snapshot())
		if err != nil {
			t.Fatalf("%+v: restore the snapshot: %v", change, err)
		}
		if got := m.RBACPolicy().Version; got != newer.Version {
			t.Errorf("%+v: got version %d after a snapshot, want %d", change, got, newer.Version)
		}
		if !m.RBACPolicy().HasSignature(access.SigningKey{1}) {
			t.Errorf("%+v: the policy has no valid signature after a snapshot", change)
		}
	}
}
