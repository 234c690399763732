package restore

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// fixedCluster accepts every step and keeps its state. Without a state, it is unreachable.
type fixedCluster struct{ state *mapjson.Cluster }

func (fixedCluster) ChangeStandby(context.Context, partition.StandbyStep) error { return nil }

func (c fixedCluster) Cluster(context.Context) (*mapjson.Cluster, error) {
	if c.state == nil {
		return nil, admin.ErrUnavailable
	}
	return c.state, nil
}

// The command prints that the old cluster serves clients, unless it gets an error.
func TestCancellationFailsIfSourceStaysClosed(t *testing.T) {
	t.Parallel()
	closedFor := func(standby string) partition.Closure {
		return partition.Closure{IsClosed: true, Switch: partition.Switch{Standby: standby, Promotion: 1}}
	}
	const success = "<nil>"
	for _, test := range []struct {
		name                 string
		closure              partition.Closure
		phase                partition.RestorePhase
		wantCancel, wantLost string
	}{
		{"open", partition.Closure{}, "", success, success},
		{"closed for this standby", closedFor("new"), "", success, success},
		{"closed for another standby", closedFor("other"), "", "another standby, other", success},
		{"recovered", partition.Closure{}, partition.RestoreUnknown, "--abort", "--abort"},
		{"being restored", partition.Closure{}, partition.RestoreWriting, "being restored", "being restored"},
	} {
		source := fixedCluster{&mapjson.Cluster{ID: "old", Closure: test.closure}}
		source.state.Restore.Phase = test.phase
		standby := fixedCluster{&mapjson.Cluster{ID: "new"}}
		standby.state.Restore.Phase = partition.RestoreFollowing
		standby.state.Standby.Source.ClusterID = "old"

		promotion := Promotion{Standby: standby, Source: source}
		if got := fmt.Sprint(promotion.Cancel(t.Context())); !strings.Contains(got, test.wantCancel) {
			t.Errorf("%s: got %q, want %q", test.name, got, test.wantCancel)
		}
		promotion.Standby = fixedCluster{}
		if got := fmt.Sprint(promotion.ReopenSource(t.Context())); !strings.Contains(got, test.wantLost) {
			t.Errorf("%s, standby lost: got %q, want %q", test.name, got, test.wantLost)
		}
	}
}
