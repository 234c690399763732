package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	pollInterval = 250 * time.Millisecond // frequent requests would cost more CPU time than the rest of a trial
	// healthyTimeout includes the minute for which a node counts as slow after a stall of the machine.
	healthyTimeout = recoveryTimeout + time.Minute
	// canaryThrottle is the last setting that the coordinators acknowledge before the damage.
	canaryThrottle = 9 << 20
)

var crashLine = regexp.MustCompile(`(?m)^(panic|fatal error): .*`)

// followRunbook does what an operator does if a damaged process has exited. After the first exit the process
// starts again, and after the second it gets an empty directory.
func (t *damageTest) followRunbook(m *cluster.Member) error {
	if !m.ExitedAsExpected() {
		return nil
	}
	t.log("%s has exited with code %d: %s", m.Name, m.ExitCode(), m.LogTail(1))
	if t.outcomes[m] == rejoined {
		t.outcomes[m] = restarted
		return m.Start()
	}
	log, err := os.ReadFile(m.Log)
	if err != nil {
		return err
	}
	if crashes := crashLine.FindAll(log, 2); len(crashes) == 2 {
		return fmt.Errorf("%s crashes at each start, and gives no advice: %s", m.Name, crashes[1])
	}
	t.log("replace %s", m.Name)
	t.outcomes[m] = replaced
	defer m.ExpectExit(cluster.NoExit)
	if m.Node {
		return errors.Join(m.Wipe(), m.Start())
	}
	return errors.Join(m.Wipe(), t.startReplacement(m))
}

// replaceEmptyCoordinator does what the status advises for a coordinator without its data. Such a process does not exit.
func (t *damageTest) replaceEmptyCoordinator(ctx context.Context) error {
	m := t.coordinator
	if t.outcomes[m] == replaced || !t.hasEmptyCoordinator(ctx) {
		return nil
	}
	t.log("replace %s", m.Name)
	t.outcomes[m] = replaced
	return t.sendUntilApplied(t.cluster.ReplaceCoordinator(m))
}

func (t *damageTest) hasEmptyCoordinator(ctx context.Context) bool {
	if t.coordinator.Get(ctx, "/readyz", nil) == nil { // the status costs more CPU time
		return false
	}
	var s status.Status
	err := without(t.cluster.Coordinators, t.coordinator)[0].Get(ctx, "/v1/status?fresh=true", &s)
	return err == nil && slices.ContainsFunc(s.Findings, func(f status.Finding) bool { return f.Code == "coordinator-empty" })
}

// poll follows the runbooks until all checks return nil in one round. All coordinators must have started.
func (t *damageTest) poll(ctx context.Context, what string, checks ...func(context.Context) error) error {
	for end := time.Now().Add(healthyTimeout); wait.Sleep(ctx, pollInterval); {
		err := errors.Join(forEach(t.machine(), t.followRunbook), t.replaceEmptyCoordinator(ctx), t.cluster.UnexpectedExit())
		if err != nil {
			return err
		}
		for i := 0; i < len(checks) && err == nil; i++ {
			err = checks[i](ctx)
		}
		if err == nil {
			t.log("%s", what)
			return nil
		}
		if time.Now().After(end) {
			return fmt.Errorf("wait %v until %s: %w", healthyTimeout, what, err)
		}
	}
	return ctx.Err()
}

func (t *damageTest) awaitHealthy(ctx context.Context) error {
	return t.poll(ctx, "the cluster is healthy", t.cluster.FullyReplicated, t.checkReady, t.checkStatus, t.checkMaps, t.checkScrubbed)
}

func (t *damageTest) checkLeader(ctx context.Context) error {
	var view mapjson.Cluster
	err := without(t.cluster.Coordinators, t.coordinator)[0].Get(ctx, "/v1/cluster", &view)
	if err == nil && view.Leader == "" {
		return errors.New("there is no leader")
	}
	return err
}

func (t *damageTest) checkReady(ctx context.Context) error {
	return forEach(t.cluster.Members(), func(m *cluster.Member) error { return m.Get(ctx, "/readyz", nil) })
}

func (t *damageTest) checkStatus(ctx context.Context) error {
	var s status.Status
	err := t.cluster.Get(ctx, "/v1/status?fresh=true", &s)
	if err == nil && s.Summary == "" {
		return fmt.Errorf("the cluster is degraded: %+v", s.Findings)
	}
	return err
}

// checkMaps compares the map of the machine's coordinator with that of another coordinator.
func (t *damageTest) checkMaps(ctx context.Context) error {
	other := without(t.cluster.Coordinators, t.coordinator)[0]
	var got, want mapjson.Partitions
	err := errors.Join(t.coordinator.Get(ctx, "/v1/partitions", &got), other.Get(ctx, "/v1/partitions", &want))
	if err == nil && !reflect.DeepEqual(got.Partitions, want.Partitions) {
		return fmt.Errorf("%s has the map %+v, but %s has %+v", t.coordinator.Name, got, other.Name, want)
	}
	return err
}

// checkScrubbed returns nil if the machine's node has read all its files, and has no corrupt replica left.
func (t *damageTest) checkScrubbed(ctx context.Context) error {
	metrics, err := t.node.Metrics(ctx)
	switch {
	case err != nil:
		return err
	case metrics.Sum("holdfast_storage_scrub_passes_total") == 0:
		return fmt.Errorf("%s has not finished a scrub", t.node.Name)
	case metrics.Sum("holdfast_corrupt_replicas") > 0:
		return fmt.Errorf("%s has a corrupt replica", t.node.Name)
	}
	return nil
}

// checkCluster reads all keys at each node, for the check of the history. Then the nodes must accept writes and
// flush them, the replicas must be equal, and each coordinator must have the last setting.
func (t *damageTest) checkCluster(ctx context.Context) error {
	keys := t.history.Keys()
	for i, m := range t.cluster.Nodes {
		one := workload.Workload{Nodes: []*cluster.Member{m}, Start: t.start, History: t.history}
		if err := one.ReadKeys(ctx, 6+3*i, keys); err != nil { // clients with these numbers do not route
			return fmt.Errorf("at %s: %w", m.Name, err)
		}
	}
	if err := t.putAll(ctx, t.workload.FixedKeys[:canaryKeys/4], 32<<10); err != nil {
		return err
	}
	if err := t.awaitHealthy(ctx); err != nil { // some damage shows only in a flush
		return err
	}
	if err := workload.WaitForHashChecks(ctx, t.cluster, damagePartitions, t.damaged...); err != nil {
		return err
	}
	quarantined, err := filepath.Glob(filepath.Join(t.node.Data, "quarantine", "*"))
	if len(quarantined) > 0 && t.outcomes[t.node] == rejoined {
		t.outcomes[t.node] = repaired
	}
	return errors.Join(err, t.poll(ctx, "the coordinators have the last setting", t.checkSetting))
}

func (t *damageTest) checkSetting(ctx context.Context) error {
	return forEach(t.cluster.Coordinators, func(m *cluster.Member) error {
		var moves mapjson.Moves
		err := m.Get(ctx, "/v1/moves", &moves)
		if err == nil && moves.Rebalance.Throttle != canaryThrottle {
			return fmt.Errorf("%s has the throttle %d, want %d", m.Name, moves.Rebalance.Throttle, canaryThrottle)
		}
		return err
	})
}

// saveViews writes the status and the map of each process that responds beside its data directory.
func (t *damageTest) saveViews(ctx context.Context) error {
	return forEach(t.cluster.Members(), func(m *cluster.Member) (err error) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		for _, view := range []string{"status", "partitions"} {
			if response, errGet := m.Do(ctx, http.MethodGet, "/v1/"+view, ""); errGet == nil {
				err = errors.Join(err, os.WriteFile(m.Data+"."+view+".json", []byte(response.Body), 0o600))
			}
		}
		return err
	})
}
